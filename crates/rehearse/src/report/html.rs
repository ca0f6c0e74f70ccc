//! Renders `report.html`, a self-contained page without scripts. It starts with a summary that requires no knowledge of
//! etcd and ends with the technical details.

use std::fmt::Write as _;

use druid_util::lines::escape_html as escape;
use druid_util::units::{bytes, counted, duration, grouped};

use super::svg;
use super::text::{data_words, history_words, measured, source_words, survived_words};
use crate::logic::report::{Outcome, Report, StepResult};

pub(crate) fn render(report: &Report) -> String {
    let mut page = format!(
        "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n<meta \
         name=\"viewport\" content=\"width=device-width,initial-scale=1\">\n<title>etcd {} \u{2192} \
         {}: {}</title>\n<style>\n{}</style>\n</head>\n<body>\n<main>\n",
        report.from,
        report.to,
        report.outcome,
        include_str!("report.css")
    );
    page += &verdict(report);
    page += &figures(report);
    page += &refusals(report);
    page += &warnings(report);
    page += &promises(report);
    page += &client_impact(report);
    page += &timeline(report);
    page += &steps(report);
    page += &rolls(report);
    page += &members(report);
    page += &again(report);
    page += &log(report);
    page += &footer(report);
    page += "</main>\n</body>\n</html>\n";
    page
}

fn verdict(report: &Report) -> String {
    let (class, sign) = match report.outcome {
        Outcome::Passed => ("good", "\u{2713}"),
        Outcome::Failed => ("bad", "\u{2715}"),
        Outcome::Refused => ("odd", "!"),
        Outcome::Halted => ("odd", "\u{2016}"),
        Outcome::PutBack => ("odd", "\u{21a9}"),
    };
    let faults = if report.faults.is_empty() {
        String::new()
    } else {
        format!(
            " &middot; injected faults: <b>{}</b>",
            escape(&report.faults.join(", "))
        )
    };
    format!(
        "<div class=\"top\"><span><b>etcd upgrade rehearsal</b> &middot; {} &rarr; {}{faults}</span>\
         <span>{} UTC</span></div>\n<section class=\"verdict {class}\"><div class=\"sign\" \
         aria-hidden=\"true\">{sign}</div><div><h1>{}</h1><p>{}</p><p class=\"why\">{}</p></div>\
         </section>\n",
        report.from,
        report.to,
        report.started.strftime("%Y-%m-%d %H:%M"),
        escape(&report.verdict()),
        escape(report.outcome.meaning()),
        escape(&sentence(&report.reason))
    )
}

fn sentence(text: &str) -> String {
    let mut characters = text.chars();
    let first = characters.next().map(char::to_uppercase);
    let mut sentence: String = first.into_iter().flatten().chain(characters).collect();
    if !sentence.is_empty() && !sentence.ends_with(['.', '!', '?']) {
        sentence.push('.');
    }
    sentence
}

fn figures(report: &Report) -> String {
    let writes = &report.writes;
    let lost = if writes.lost > 0 { " bad" } else { "" };
    let mut cards = format!(
        "<div class=\"figure\"><b>{}</b><span>writes acknowledged</span></div>\n\
         <div class=\"figure{lost}\"><b>{}</b><span>writes lost</span></div>\n",
        grouped(writes.acknowledged),
        grouped(writes.lost)
    );
    if !report.rolls.is_empty() {
        let changes: u64 = report.rolls.iter().map(|roll| roll.leader_changes).sum();
        let _ = write!(
            cards,
            "<div class=\"figure\"><b>{}</b><span>longest write gap</span></div>\n\
             <div class=\"figure\"><b>{}</b><span>longest stall of one client</span></div>\n\
             <div class=\"figure\"><b>{changes}</b><span>leader changes in {}</span></div>\n",
            measured(writes.longest_gap_ms),
            measured(report.longest_stall_ms()),
            counted(count(&report.rolls), "rolling update")
        );
    }
    format!(
        "<section class=\"figures\">\n{cards}<div class=\"figure\"><b>{}</b><span>total \
         duration</span></div>\n</section>\n",
        duration(report.duration_ms())
    )
}

fn count<T>(list: &[T]) -> u64 {
    u64::try_from(list.len()).unwrap_or(u64::MAX)
}

fn refusals(report: &Report) -> String {
    if report.refusals.is_empty() {
        return String::new();
    }
    let mut html = "<h2>Blockers</h2>\n".to_owned();
    for refusal in &report.refusals {
        let member = refusal.member.as_deref().map_or_else(String::new, |name| {
            format!(" <span class=\"tag none\">{}</span>", escape(name))
        });
        let _ = writeln!(
            html,
            "<div class=\"refusal\"><code>{}</code>{member}<p>{}</p><p class=\"remedy\"><b>What to \
             do:</b> {}</p></div>",
            escape(&refusal.code),
            escape(&sentence(&refusal.message)),
            escape(&sentence(&refusal.remedy))
        );
    }
    html
}

fn warnings(report: &Report) -> String {
    if report.warnings.is_empty() {
        return String::new();
    }
    let mut html = "<h2>Warnings</h2>\n".to_owned();
    for warning in &report.warnings {
        let _ = writeln!(
            html,
            "<div class=\"refusal\"><code>{}</code><p>{}</p><p class=\"remedy\"><b>What to do:</b> \
             {}</p></div>",
            escape(&warning.code),
            escape(&sentence(&warning.message)),
            escape(&sentence(&warning.remedy))
        );
    }
    html
}

/// Renders each check with its finding and result.
fn promises(report: &Report) -> String {
    let (writes, watch) = (&report.writes, &report.watch);
    let kept = |kept: bool| {
        if kept {
            ("good", "passed")
        } else {
            ("bad", "failed")
        }
    };
    let unless_none = |fact: Option<bool>| fact.map_or(("none", "not checked"), kept);
    // A mismatch that the preflight checks found was not caused by the upgrade.
    let same_data = match (report.outcome, report.hash_kv.equal) {
        (Outcome::Refused, Some(false)) => ("odd", "failed before the upgrade"),
        (_, equal) => unless_none(equal),
    };
    let mut rows = vec![
        (
            "No acknowledged write is lost",
            format!(
                "{} acknowledged, {} lost",
                counted(writes.acknowledged, "write"),
                grouped(writes.lost)
            ),
            kept(writes.lost == 0),
        ),
        (
            "Watchers receive every change exactly once",
            format!(
                "{}: {} missing, {} duplicated",
                counted(watch.events, "watch event"),
                grouped(watch.missing),
                grouped(watch.duplicated)
            ),
            kept(watch.missing == 0 && watch.duplicated == 0),
        ),
        (
            "All members hold the same data",
            format!("HashKV {}", data_words(&report.hash_kv)),
            same_data,
        ),
        (
            "No read returns stale data",
            format!("recorded history {}", history_words(report.linearizable)),
            unless_none(report.linearizable),
        ),
    ];
    if let Some(source) = &report.source {
        rows.push((
            "The restored data is unchanged",
            survived_words(&source.survived),
            unless_none(source.survived.same),
        ));
    }
    let mut html = checked(rows);
    let broken = report.broken_promises();
    if !broken.is_empty() {
        html += "<ul>\n";
        for promise in broken {
            let _ = writeln!(html, "<li>{}</li>", escape(&sentence(&promise)));
        }
        html += "</ul>\n";
    }
    html
}

/// Renders rows of check, finding, and the CSS class and label of the result.
fn checked(rows: Vec<(&str, String, (&str, &str))>) -> String {
    let mut html = "<h2>Checks</h2>\n<div class=\"wide\"><table>\n<tr><th>Check</th>\
                    <th>Details</th><th>Result</th></tr>\n"
        .to_owned();
    for (promise, found, (class, word)) in rows {
        let _ = writeln!(
            html,
            "<tr><td>{promise}</td><td>{found}</td><td><span class=\"tag {class}\">{word}</span>\
             </td></tr>"
        );
    }
    html += "</table></div>\n";
    html
}

fn timeline(report: &Report) -> String {
    let mut legend = String::new();
    for (version, class) in svg::version_classes(report) {
        let _ = write!(
            legend,
            "<span><i class=\"{class}\"></i>runs {version}</span>"
        );
    }
    let picture = svg::timeline(report);
    legend += "<span><i class=\"down\"></i>down</span><span><i class=\"lead\"></i>leader</span>";
    if picture.contains("class=\"silence\"") {
        legend += "<span><i class=\"silent\"></i>write gap of 0.1 s or more</span>";
    }
    format!(
        "<h2>Timeline</h2>\n<div class=\"legend\">{legend}</div>\n<div \
         class=\"chart\">{picture}</div>\n"
    )
}

fn tag(result: StepResult) -> String {
    let class = match result {
        StepResult::Passed => "good",
        StepResult::Failed => "bad",
        StepResult::Refused | StepResult::Halted | StepResult::PutBack => "odd",
        StepResult::Skipped => "none",
    };
    format!("<span class=\"tag {class}\">{result}</span>")
}

fn steps(report: &Report) -> String {
    let mut html = "<h2>Steps</h2>\n<div class=\"wide\"><table>\n<tr><th class=\"n\">#</th>\
                    <th>Step</th><th>Details</th><th class=\"n\">Duration</th><th>Result</th></tr>\n"
        .to_owned();
    for (at, step) in report.steps.iter().enumerate() {
        let ended = report.since_start_ms(step.ended);
        let took = ended.saturating_sub(report.since_start_ms(step.started));
        let _ = writeln!(
            html,
            "<tr><td class=\"n\">{}</td><td>{}</td><td>{}</td><td class=\"n\">{}</td><td>{}</td></tr>",
            at + 1,
            escape(&step.name),
            escape(&step.detail),
            duration(took),
            tag(step.result)
        );
    }
    html + "</table></div>\n"
}

fn rolls(report: &Report) -> String {
    if report.rolls.is_empty() {
        return String::new();
    }
    let mut html = "<h2>Rolling updates</h2>\n<div class=\"wide\"><table>\n<tr>\
                    <th>Direction</th><th>Result</th><th>From</th><th>To</th><th class=\"n\">Duration</th>\
                    <th class=\"n\">Longest write gap</th><th class=\"n\">Gaps over 100 ms</th>\
                    <th class=\"n\">Leader changes</th><th class=\"n\">Restarts</th></tr>\n"
        .to_owned();
    for roll in &report.rolls {
        let _ = writeln!(
            html,
            "<tr><td>{}</td><td>{}</td><td>{}</td><td>{}</td><td class=\"n\">{}</td><td class=\"n\">{}</td>\
             <td class=\"n\">{}</td><td class=\"n\">{}</td><td class=\"n\">{}</td></tr>",
            roll.direction,
            tag(roll.result),
            roll.from,
            roll.to,
            duration(roll.duration_ms),
            measured(roll.longest_gap_ms),
            roll.longest_gap_ms
                .map_or_else(|| measured(None), |_| grouped(roll.gaps_over_100ms)),
            grouped(roll.leader_changes),
            grouped(roll.restarts)
        );
    }
    html + "</table></div>\n<p class=\"note\">A write gap is a period in which no write was \
            acknowledged.</p>\n"
}

fn client_impact(report: &Report) -> String {
    let mut rows = String::new();
    for roll in &report.rolls {
        let Some(impact) = &roll.client_impact else {
            continue;
        };
        let cells = [
            grouped(impact.requests),
            grouped(impact.failed_requests),
            grouped(impact.failed_in_leader_change),
            duration(impact.slowest_request_ms),
            duration(impact.slowest_success_ms),
            grouped(impact.ended_watches),
        ];
        let cells = cells.map(|cell| format!("<td class=\"n\">{cell}</td>"));
        let _ = writeln!(
            rows,
            "<tr><td>{} to {}</td>{}</tr>",
            roll.direction,
            roll.to,
            cells.concat()
        );
    }
    if rows.is_empty() {
        return rows;
    }

    format!(
        "<h2>Client impact</h2>\n<div class=\"wide\"><table>\n<tr><th>Rolling update</th>\
         <th class=\"n\">Requests</th><th class=\"n\">Failed</th><th class=\"n\">Failed in a leader change</th>\
         <th class=\"n\">Slowest request</th><th class=\"n\">Slowest success</th>\
         <th class=\"n\">Ended watches</th></tr>\n{rows}</table></div>\n<p class=\"note\">Failures are counted \
         before any retry. etcd can drop the requests that are in flight while its leader changes.</p>\n"
    )
}

fn members(report: &Report) -> String {
    let mut html = "<h2>Technical details</h2>\n<div class=\"wide\"><table>\n<tr><th>Member</th>\
                    <th>Version history</th><th class=\"n\">Restarts</th></tr>\n"
        .to_owned();
    for member in &report.members {
        let versions: Vec<String> = member.versions.iter().map(ToString::to_string).collect();
        let _ = writeln!(
            html,
            "<tr><td>{}</td><td>{}</td><td class=\"n\">{}</td></tr>",
            escape(&member.name),
            versions.join(" &rarr; "),
            grouped(member.restarts)
        );
    }
    let load = &report.load;
    let _ = writeln!(
        html,
        "</table></div>\n<p>Load: {}, {}. The longest stall of one client in the entire run was {}. {} had an \
         unknown outcome; the checks accept such writes as either applied or not applied.</p>",
        counted(load.writers, "writer"),
        counted(load.reads, "linearizable read"),
        measured(load.longest_stall_ms),
        counted(load.ambiguous_writes, "write")
    );
    if let Some(source) = &report.source {
        let _ = writeln!(
            html,
            "<p>Restored from the backup store <code>{}</code> (<code>{}</code> and {}): {}. The size after \
             the restore is {}.</p>",
            escape(&source.store),
            escape(&source.base),
            counted(source.deltas, "delta snapshot"),
            source_words(source),
            bytes(source.restored_bytes)
        );
    }
    if let Some(snapshot) = &report.snapshot {
        let _ = writeln!(
            html,
            "<p>Snapshot before the first restart: revision {}, {}, SHA-256 <code>{}</code>.</p>",
            snapshot.revision,
            bytes(snapshot.bytes),
            escape(&snapshot.sha256)
        );
    }
    html
}

fn again(report: &Report) -> String {
    format!(
        "<p>To reproduce this rehearsal (seed {}):</p>\n<pre>{}</pre>\n",
        report.seed,
        escape(&report.command)
    )
}

fn log(report: &Report) -> String {
    if report.log.is_empty() {
        return String::new();
    }
    let mut lines = String::new();
    for line in &report.log {
        let (seconds, millis) = (line.at_ms / 1000, line.at_ms % 1000);
        let _ = writeln!(lines, "{seconds:>5}.{millis:03}  {}", escape(&line.text));
    }
    format!(
        "<details><summary>Log, {}</summary>\n<pre>{lines}</pre></details>\n",
        counted(count(&report.log), "line")
    )
}

fn footer(report: &Report) -> String {
    format!(
        "<footer>Generated by druid {} from a temporary cluster of real etcd processes on one machine. No \
         other cluster was affected. For machine-readable results, see report.json in the same \
         directory.</footer>\n",
        escape(&report.druid)
    )
}

#[cfg(test)]
mod tests {
    use druid_upgrade::problem::Diagnostic as _;
    use proptest::prelude::*;

    use super::*;
    use crate::report::tests::{small, source};

    const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/report.html");

    #[test]
    fn small_report_matches_the_golden_file() {
        let page = render(&small());
        expect_test::expect_file![GOLDEN].assert_eq(&page);
    }

    #[test]
    fn a_refusal_is_shown_with_its_remedy() {
        let mut report = small();
        report.outcome = Outcome::Refused;
        report.refusals = vec![druid_upgrade::refusal::Refusal::AuthEnabled.problem()];
        let page = render(&report);
        for text in ["AuthEnabled", "etcdctl auth disable", "verdict odd"] {
            assert!(page.contains(text), "{text}");
        }
    }

    #[test]
    fn backup_is_shown_with_its_outcome() {
        let mut report = small();
        report.source = Some(source());
        report.warnings = vec![crate::logic::warnings::Warning::FlagsRemoved.problem()];
        let page = render(&report);
        for text in [
            "/backups",
            "1 delta snapshot): revision 102, 101 keys",
            "unchanged in 3 checks",
            "<h2>Warnings</h2>",
            "capnslog",
        ] {
            assert!(page.contains(text), "{text}");
        }
        if let Some(source) = &mut report.source {
            source.survived.same = Some(false);
        }
        assert!(render(&report).contains("changed during the rehearsal"));
    }

    proptest! {
           #[test]
           fn text_cannot_inject_markup(text in ".{0,40}") {
               let mut report = small();
               let evil = format!("<script>\"'&{text}</script>");
               report.reason.clone_from(&evil);
               report.command.clone_from(&evil);
               report.druid.clone_from(&evil);
               report.faults = vec![evil.clone()];
               report.steps[0].name.clone_from(&evil);
               report.steps[0].detail.clone_from(&evil);
               report.members[0].name.clone_from(&evil);
               report.timeline.members[0].name.clone_from(&evil);
               report.timeline.leaders[0].member = Some(evil.clone());
               report.timeline.marks[0].label.clone_from(&evil);
               report.log[0].text.clone_from(&evil);
               report.warnings = vec![druid_upgrade::problem::Problem {
                   code: evil.clone(),
    severity: <_>::default(),
    member: Some(evil.clone()),
                   message: evil.clone(),
                   remedy: evil.clone(),
               }];
               report.source = Some(crate::logic::report::Source {
                   store: evil.clone(),
                   base: evil.clone(),
                   ..source()
               });
               let page = render(&report);
               prop_assert!(!page.contains("<script"));
               // The same number of elements as the same page with harmless text.
               let signs = |page: &str| page.matches('<').count();
               let mut tame = report;
               tame.reason = "x".repeat(evil.len());
               let tame = serde_json::to_string(&tame).unwrap();
               let tame: Report = serde_json::from_str(
                   &tame.replace(&serde_json::to_string(&evil).unwrap(), "\"x\"")
               ).unwrap();
               prop_assert_eq!(signs(&page), signs(&render(&tame)));
           }

           #[test]
           fn escaped_text_has_no_html_metacharacters(text in any::<String>()) {
               let escaped = escape(&text);
               let markup = escaped.contains(['<', '>', '"', '\'', '\0', '\u{1b}', '\u{202e}']);
               prop_assert!(!markup, "{escaped:?}");
           }
       }
}
