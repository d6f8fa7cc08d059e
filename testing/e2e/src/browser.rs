//! A headless browser, controlled through `WebDriver`: JSON over HTTP.
//!
//! It has a temporary profile, which is removed with the browser.

use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::process::Stdio;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::http::http_with;
use crate::skip::skip;
use crate::wait::{TIMEOUT, eventually};

/// A running browser with one page. Dropping it closes it.
#[derive(Debug)]
pub struct Browser {
    port: u16,
    session: String,
    _driver: Child,
    _profile: TempDir,
}

impl Browser {
    /// Starts a browser. `None` if `chromium` or `chromedriver` is not on the path; then the test
    /// is [skipped](skip()).
    ///
    /// # Panics
    ///
    /// If both are installed but no page loads: otherwise the test would be skipped unnoticed.
    pub async fn start() -> Option<Self> {
        for program in ["chromium", "chromedriver"] {
            let mut command = Command::new(program);
            command.arg("--version").stdin(Stdio::null()).stdout(Stdio::null());
            if let Err(error) = command.stderr(Stdio::null()).status().await {
                skip(&format!("no browser, which takes {program}: {error}"));
                return None;
            }
        }
        let started = timeout(TIMEOUT, Self::launch()).await;
        Some(started.expect("the browser starts in time").expect("the browser starts"))
    }

    async fn launch() -> io::Result<Self> {
        let mut command = Command::new("chromedriver");
        command.arg("--port=0").stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut driver = command.kill_on_drop(true).spawn()?;
        let mut lines = BufReader::new(driver.stdout.take().expect("it is piped")).lines();
        let port = loop {
            let line = lines.next_line().await?;
            let line = line.ok_or_else(|| io::Error::other("the driver says no port"))?;
            let port = line.rsplit_once("successfully on port ").map(|(_, port)| port);
            if let Some(port) = port.and_then(|port| port.trim_end_matches('.').parse().ok()) {
                break port;
            }
        };
        let profile = tempfile::tempdir()?;
        let mut arguments = ARGUMENTS.map(str::to_owned).to_vec();
        arguments.push(format!("--user-data-dir={}", profile.path().display()));
        if rustix::process::geteuid().is_root() {
            // Chromium refuses to be root in its sandbox.
            arguments.push("--no-sandbox".to_owned());
        }
        let options = json!({ "args": arguments });
        let wanted = json!({ "browserName": "chrome", "goog:chromeOptions": options });
        let wanted = json!({ "capabilities": { "alwaysMatch": wanted } });
        let session = call(port, ("POST", "/session"), &wanted).await?;
        let session = session["sessionId"].as_str().expect("a session has an id").to_owned();
        Ok(Self { port, session, _driver: driver, _profile: profile })
    }

    /// Opens a page and waits until it is loaded.
    pub async fn open(&self, url: &str) {
        self.send("url", &json!({ "url": url })).await;
    }

    /// Runs the body of a JavaScript function on the page and returns its result.
    pub async fn run(&self, script: &str) -> Value {
        self.send("execute/sync", &json!({ "script": script, "args": [] })).await
    }

    /// The visible text of the first element that matches the selector.
    pub async fn text(&self, selector: &str) -> String {
        let script = format!(
            "const found = document.querySelector({}); \
             return found?.checkVisibility() ? found.innerText : ''",
            json!(selector)
        );
        self.run(&script).await.as_str().unwrap_or_default().to_owned()
    }

    /// Waits until an element that matches the selector contains the text.
    pub async fn shows(&self, selector: &str, wanted: &str) {
        eventually(&format!("{selector} shows {wanted:?}"), || async {
            let text = self.text(selector).await;
            if text.contains(wanted) { Ok(()) } else { Err(text) }
        })
        .await;
    }

    /// Clicks the first element that matches the selector.
    pub async fn click(&self, selector: &str) {
        let element = self.find(selector).await;
        self.send(&format!("element/{element}/click"), &json!({})).await;
    }

    /// Types a text into a field.
    pub async fn write(&self, selector: &str, text: &str) {
        let element = self.find(selector).await;
        self.send(&format!("element/{element}/value"), &json!({ "text": text })).await;
    }

    /// Gives the page a window of this size in CSS pixels, and `scale` pixels of a screenshot for
    /// each of them. The window has no scroll bars.
    pub async fn resize(&self, [width, height]: [u32; 2], scale: f64) {
        let size = json!({
            "width": width, "height": height, "deviceScaleFactor": scale, "mobile": false,
        });
        self.dev_tools("Emulation.setDeviceMetricsOverride", &size).await;
        self.dev_tools("Emulation.setScrollbarsHidden", &json!({ "hidden": true })).await;
    }

    /// Returns what the window shows, as a PNG file.
    pub async fn screenshot(&self) -> Vec<u8> {
        let taken = self.dev_tools("Page.captureScreenshot", &json!({ "format": "png" })).await;
        let text = taken["data"].as_str().expect("a screenshot has data");
        BASE64_STANDARD.decode(text).expect("the data is Base64")
    }

    /// Sends a command of Chromium's own protocol, because `WebDriver` cannot set the scale.
    async fn dev_tools(&self, command: &str, parameters: &Value) -> Value {
        self.send("goog/cdp/execute", &json!({ "cmd": command, "params": parameters })).await
    }

    async fn find(&self, selector: &str) -> String {
        let wanted = json!({ "using": "css selector", "value": selector });
        let found = self.send("element", &wanted).await;
        let id = found.as_object().and_then(|found| found.values().next()?.as_str());
        id.unwrap_or_else(|| panic!("{selector} finds nothing: {found}")).to_owned()
    }

    async fn send(&self, command: &str, body: &Value) -> Value {
        let path = format!("/session/{}/{command}", self.session);
        let answer = timeout(TIMEOUT, call(self.port, ("POST", &path), body)).await;
        let answer = answer.unwrap_or_else(|_| panic!("{command} {body}: no answer"));
        answer.unwrap_or_else(|error| panic!("{command} {body}: {error}"))
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Killing the driver would leave the browser running, so the session is deleted first.
        let close = || -> io::Result<()> {
            let mut stream = TcpStream::connect(("127.0.0.1", self.port))?;
            stream.set_read_timeout(Some(CLOSE_TIME_MAX))?;
            write!(stream, "DELETE /session/{} HTTP/1.1\r\nhost: localhost\r\n\r\n", self.session)?;
            stream.read_exact(&mut [0])
        };
        _ = close();
    }
}

/// Sends one command and returns its value.
async fn call(port: u16, what: (&str, &str), body: &Value) -> io::Result<Value> {
    let headers = [("content-type", "application/json")];
    let answer = http_with(port, what, &headers, &body.to_string()).await?;
    let mut response: Value = serde_json::from_str(&answer.body)?;
    let value = response["value"].take();
    if answer.status == 200 {
        Ok(value)
    } else {
        Err(io::Error::other(value["message"].to_string()))
    }
}

/// Disables everything that contacts the network.
const ARGUMENTS: [&str; 7] = [
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
];

/// The time limit for closing the browser, so that a finished test cannot hang.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(10);
