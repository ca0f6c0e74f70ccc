//! The log of the long-running programs: one line an event, on standard error, whatever is in it.

use std::fmt;
use std::io::{self, Write};

use druid_core::lines::{self, Line};
use druid_core::operator::config::{LogFormat, LogLevel, Logging};
use jiff::Timestamp;
use tracing::{Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::registry::{LookupSpan, Registry};
use tracing_subscriber::util::SubscriberInitExt as _;

/// Starts it. `RUST_LOG` says how much, as `LEVEL` or `TARGET=LEVEL,...`; `info` without it.
pub(crate) fn start() {
    start_as(Logging {
        level: LogLevel::Info,
        format: LogFormat::Text,
    });
}

/// Starts the sidecar's log, in etcd-backup-restore's format: Gardener's log parser accepts no other.
pub(crate) fn start_logrus() {
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(|| Event(LogFormat::Text))
        .with_ansi(false)
        .event_format(Logrus)
        .with_filter(filter(LogLevel::Info));
    if tracing_subscriber::registry()
        .with(lines)
        .try_init()
        .is_ok()
    {
        std::panic::set_hook(Box::new(|panic| tracing::error!("{panic}")));
    }
}

/// Starts it as it is configured. `RUST_LOG` still says how much, if it is set.
pub(crate) fn start_as(logging: Logging) {
    let filter = filter(logging.level);
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(move || Event(logging.format))
        .with_ansi(false)
        .with_target(false);
    let lines: Box<dyn Layer<Registry> + Send + Sync> = match logging.format {
        LogFormat::Text => lines.with_filter(filter).boxed(),
        LogFormat::Json => lines
            .json()
            .flatten_event(true)
            .with_current_span(false)
            .with_span_list(false)
            .with_filter(filter)
            .boxed(),
    };
    // Only a test can have started it before.
    let _ = tracing_subscriber::registry().with(lines).try_init();
}

/// `RUST_LOG` takes precedence over the configured level.
fn filter(level: LogLevel) -> Targets {
    let wanted = std::env::var("RUST_LOG").ok();
    let filter: Option<Targets> = wanted.and_then(|text| text.parse().ok());
    // kube logs the complete body of a response that it cannot parse, which may be a Secret.
    filter
        .unwrap_or_else(|| targets(level))
        .with_target("kube_client::client", LevelFilter::ERROR)
}

/// The text format of the Go library logrus.
struct Logrus;

impl<S, N> FormatEvent<S, N> for Logrus
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &tracing::Event<'_>,
    ) -> fmt::Result {
        let mut message = String::new();
        context.format_fields(Writer::new(&mut message), event)?;
        let level = *event.metadata().level();
        writeln!(
            writer,
            "{}",
            logrus_line(crate::clock::now(), level, &message)
        )
    }
}

/// The event's fields are part of `message`, because Gardener's parser drops what follows `msg`.
/// Its time format has no fractions of a second.
fn logrus_line(time: Timestamp, level: Level, message: &str) -> String {
    let level = match level {
        Level::ERROR => "error",
        Level::WARN => "warning",
        Level::INFO => "info",
        Level::DEBUG => "debug",
        Level::TRACE => "trace",
    };
    let message = Line::new(message)
        .replace('\\', "\\\\")
        .replace('"', "\\\"");
    format!("time=\"{time:.0}\" level={level} msg=\"{message}\"")
}

/// Writes an event, which comes in one piece.
struct Event(LogFormat);

impl Write for Event {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(event);
        let line = match self.0 {
            LogFormat::Text => Line::new(text.trim_end()).into(),
            LogFormat::Json => lines::json(text.trim_end()),
        };
        io::stderr().write_all((line + "\n").as_bytes())?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// Of other people's code only what went wrong or people want to know.
fn targets(level: LogLevel) -> Targets {
    match level {
        LogLevel::Error => Targets::new().with_default(LevelFilter::ERROR),
        LogLevel::Info => Targets::new().with_default(LevelFilter::INFO),
        LogLevel::Debug => Targets::new()
            .with_default(LevelFilter::INFO)
            .with_target("druid", LevelFilter::DEBUG),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_cannot_forge_a_logrus_field_or_line() {
        let time = "2026-01-02T03:04:05.678Z".parse().unwrap();
        assert_eq!(
            logrus_line(time, Level::WARN, "a\\\" level=error\nhttps://u:p@b"),
            r#"time="2026-01-02T03:04:05Z" level=warning msg="a\\\" level=error https://…@b""#
        );
    }
}
