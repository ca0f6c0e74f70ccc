//! The plugin selects its route to the API server as kubectl does.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::process::{Command, Stdio};

use serde_json::json;

/// The plugin never resolves this name, because it passes the name to the proxy.
const SERVER: &str = "api.invalid";

/// Runs the plugin, and returns what the proxy receives, up to the name of the server. `{proxy}` stands for its address.
fn request_to_proxy(proxy_url: &str, variables: &[(&str, &str)]) -> String {
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let with_address =
        |text: &str| text.replace("{proxy}", &proxy.local_addr().unwrap().to_string());

    let directory = tempfile::tempdir().unwrap();
    let kubeconfig = directory.path().join("config");
    let cluster = json!({
        "server": format!("https://{SERVER}"),
        "proxy-url": with_address(proxy_url),
        "insecure-skip-tls-verify": true,
    });
    let content = json!({
        "current-context": "a",
        "contexts": [{ "name": "a", "context": { "cluster": "a" } }],
        "clusters": [{ "name": "a", "cluster": cluster }],
    });
    std::fs::write(&kubeconfig, content.to_string()).unwrap();

    let mut plugin = Command::new(test_support::druid_binary())
        .args(["kubectl", "list"])
        .env_clear()
        .env("KUBECONFIG", &kubeconfig)
        .envs(
            variables
                .iter()
                .map(|(name, value)| (name, with_address(value))),
        )
        .stdin(Stdio::null())
        .spawn()
        .unwrap();

    let received = read_request(&proxy);
    plugin.kill().unwrap();
    plugin.wait().unwrap();
    received
}

fn read_request(proxy: &TcpListener) -> String {
    const SOCKS_VERSION: u8 = 5;
    const NO_AUTHENTICATION: [u8; 2] = [SOCKS_VERSION, 0];

    proxy.set_nonblocking(true).unwrap();
    let (mut connection, _) = test_support::wait::within(
        test_support::wait::TIMEOUT,
        "the plugin connects to the proxy",
        || proxy.accept().ok(),
    );
    connection.set_nonblocking(false).unwrap();

    let mut buffer = [0; 1024];
    let mut length = connection.read(&mut buffer).unwrap();
    if buffer[0] == SOCKS_VERSION {
        connection.write_all(&NO_AUTHENTICATION).unwrap();
        length = connection.read(&mut buffer).unwrap();
    }
    String::from_utf8_lossy(&buffer[..length]).into_owned()
}

#[test]
fn proxy_variable_needs_no_scheme_and_no_proxy_may_end_with_a_comma() {
    let variables = [("HTTPS_PROXY", "{proxy}"), ("NO_PROXY", "127.0.0.1,")];
    let request = request_to_proxy("", &variables);
    assert!(request.starts_with("CONNECT api.invalid:443 "), "{request}");
}

#[test]
fn proxy_url_can_have_credentials_or_be_a_socks_proxy() {
    let request = request_to_proxy("http://user:p%40ss@{proxy}", &[("NO_PROXY", "*")]);
    assert!(request.contains("Basic dXNlcjpwQHNz"), "{request}");

    let request = request_to_proxy("socks5://{proxy}", &[]);
    assert!(
        request.starts_with('\u{5}') && request.contains(SERVER),
        "{request:?}"
    );
}
