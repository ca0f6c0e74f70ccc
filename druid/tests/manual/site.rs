//! Builds the site with mdBook, and checks its layout in headless Chromium. The screenshots stay in `target/site/`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use testbed::command::{output, succeed};
use testbed::debian::{self, NoProgram};
use testbed::packages::{Package, Packages};

const MDBOOK: Packages = Packages {
    name: "mdbook",
    packages: &[Package {
        file: "mdbook-0.5.2-hb17b654_0.conda",
        sha256: "2657d098213214b835a905e8fadb4e07420e74743462e3fa8951c5b7cc6e1947",
        megabytes: 4,
        programs: &["mdbook"],
    }],
    otherwise: "skip this test with `--skip site::`",
};

/// A small laptop screen.
const WIDTH: u32 = 1280;
/// The height of a screenshot. The check covers the entire page.
const HEIGHT: u32 = 2400;

const PAGES: [&str; 5] = [
    "index",
    "docs/guides/upgrade",
    "docs/reference/configuration",
    "docs/reference/metrics",
    "docs/reference/resources",
];

/// Without these flags, Chromium contacts Google's servers at every start.
const OFFLINE_FLAGS: [&str; 5] = [
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-quic",
    "--disable-sync",
    "--no-first-run",
];

/// Returns the path of Chromium, or skips the test if it is missing and cannot be installed.
fn chromium() -> Option<PathBuf> {
    match debian::need("command -v chromium", "chromium") {
        Ok(()) => debian::find("chromium"),
        Err(why @ (NoProgram::NotRoot { .. } | NoProgram::NoPackages { .. })) => {
            test_support::skip(why);
            None
        }
        Err(why @ NoProgram::Install { .. }) => panic!("{why}"),
    }
}

fn build_site(directory: &Path) {
    let mut mdbook = Command::new(MDBOOK.directory().unwrap().join("mdbook"));
    mdbook.arg("build").arg(testbed::root());
    succeed(mdbook.arg("--dest-dir").arg(directory)).unwrap();
}

/// Opens a page in Chromium, saves a screenshot, and returns the DOM after the page's scripts have run.
fn render(chromium: &Path, page: &Path, screenshot: &Path) -> String {
    let profile = tempfile::tempdir().unwrap();
    let mut command = Command::new(chromium);
    command
        .args(["--headless", "--disable-gpu", "--dump-dom"])
        .args(OFFLINE_FLAGS)
        // Virtual time stands still while files load, so the fonts arrive in time even on a busy machine.
        .arg("--virtual-time-budget=5000")
        .arg(format!("--window-size={WIDTH},{HEIGHT}"))
        .arg(format!("--user-data-dir={}", profile.path().display()))
        .arg(format!("--screenshot={}", screenshot.display()));
    // Chromium refuses to start its sandbox as root.
    if rustix::process::geteuid().is_root() {
        command.arg("--no-sandbox");
    }
    output(command.arg(format!("file://{}", page.display()))).unwrap()
}

/// Adds the measuring script to a built page, and returns a line for each clipped element.
fn clipped_elements(chromium: &Path, page: &Path, screenshot: &Path) -> Vec<String> {
    let script = include_str!("site/clipped.js");
    let html = fs::read_to_string(page).unwrap();
    let html = html.replace("</body>", &format!("<script>{script}</script></body>"));
    fs::write(page, html).unwrap();

    let dom = render(chromium, page, screenshot);
    let (_, report) = dom.split_once("id=\"layout-report\">").unwrap();
    let (report, _) = report.split_once("</script>").unwrap();
    let report: Value = serde_json::from_str(report).unwrap();
    assert_eq!(report["width"], WIDTH, "{report}");
    assert_eq!(report["hasSidebar"], true, "{report}");
    serde_json::from_value(report["clipped"].clone()).unwrap()
}

/// Asserts that the script finds a table that is too wide, so that a new mdBook theme cannot disable the check.
fn assert_wide_table_is_found(chromium: &Path, site: &Path) {
    let cell = "W".repeat(200);
    let table = format!("<div class=\"table-wrapper\"><table><tr><td>{cell}</table></div></main>");
    let home = fs::read_to_string(site.join("index.html")).unwrap();
    let page = site.join("wide-table.html");
    fs::write(&page, home.replace("</main>", &table)).unwrap();
    let clipped = clipped_elements(chromium, &page, &page.with_extension("png"));
    assert!(clipped.iter().any(|it| it.ends_with("WWW")), "{clipped:?}");
}

#[test]
#[ignore = "slow: only a browser lays out the pages that mdBook builds"]
fn no_text_is_clipped_at_1280_pixels() {
    let Some(chromium) = chromium() else {
        return;
    };
    let screenshots = testbed::root().join("target/site");
    // A screenshot of an earlier run must not pass for a new one.
    let _ = fs::remove_dir_all(&screenshots);
    let site = screenshots.join("book");
    build_site(&site);
    assert_wide_table_is_found(&chromium, &site);

    let mut clipped = Vec::new();
    for name in PAGES {
        let page = site.join(name).with_extension("html");
        let screenshot = screenshots.join(format!("{}.png", name.replace('/', "-")));
        for element in clipped_elements(&chromium, &page, &screenshot) {
            clipped.push(format!("{name}: {element}"));
        }
        assert!(screenshot.is_file(), "{}", screenshot.display());
    }
    assert!(clipped.is_empty(), "{clipped:#?}");
}
