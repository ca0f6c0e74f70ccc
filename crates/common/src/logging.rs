//! Logging for the long-running commands: exactly one line per event on standard error, whatever the event contains.

use std::fmt;
use std::io::{self, Write};

use druid_util::lines::{self, Line};
use druid_util::logging::{LogFormat, LogLevel, Logging};
use jiff::Timestamp;
use tracing::{Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, FormattedFields, MakeWriter};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::registry::{LookupSpan, Registry};
use tracing_subscriber::util::SubscriberInitExt as _;

/// The target of the span around each reconcile. No log level or `RUST_LOG` filter disables that span.
pub const RECONCILE_SPAN: &str = "druid::reconcile";

/// Starts logging in the text format. `RUST_LOG` sets the level, as `LEVEL` or `TARGET=LEVEL,...`. Default: `info`.
pub fn start() {
    start_as(Logging {
        level: LogLevel::Info,
        format: LogFormat::Text,
    });
}

/// Starts the sidecar's log, in etcd-backup-restore's format: Gardener's log parser accepts no other.
pub fn start_logrus() {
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

/// Starts logging with the configured level and format.
pub fn start_as(logging: Logging) {
    let lines = layer(logging, move || Event(logging.format));
    // Only a test can have installed a subscriber already.
    let _ = tracing_subscriber::registry().with(lines).try_init();
}

/// Returns the layer that filters events, formats them and passes them to `writer`.
pub fn layer(
    logging: Logging,
    writer: impl for<'a> MakeWriter<'a> + Send + Sync + 'static,
) -> Box<dyn Layer<Registry> + Send + Sync> {
    let filter = filter(logging.level);
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(writer)
        .with_ansi(false)
        .with_target(false);
    match logging.format {
        LogFormat::Text => lines.with_filter(filter).boxed(),
        LogFormat::Json => lines
            .json()
            .flatten_event(true)
            .with_current_span(false)
            .with_span_list(false)
            .map_event_format(WithReconcile)
            .with_filter(filter)
            .boxed(),
    }
}

/// `RUST_LOG` takes precedence over the configured level.
fn filter(level: LogLevel) -> Targets {
    let wanted = std::env::var("RUST_LOG").ok();
    // A target such as `druid::operator` is an alias for the crate `druid_operator`.
    let filter: Option<Targets> =
        wanted.and_then(|text| text.replace("druid::", "druid_").parse().ok());
    // kube logs the complete body of a response that it cannot parse, which may be a Secret.
    filter
        .unwrap_or_else(|| targets(level))
        .with_target("kube_client::client", LevelFilter::ERROR)
        .with_target(RECONCILE_SPAN, LevelFilter::ERROR)
}

/// Adds the fields of the reconcile span to a JSON line, as the object `reconcile`. The formatter's own `span` object
/// is unsuitable: it would have the key `name` twice, for the reconciled object and for the span.
struct WithReconcile<F>(F);

impl<S, N, F> FormatEvent<S, N> for WithReconcile<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &tracing::Event<'_>,
    ) -> fmt::Result {
        let mut line = String::new();
        self.0
            .format_event(context, Writer::new(&mut line), event)?;
        let mut spans = context.event_scope().into_iter().flatten();
        if let Some(span) = spans.find(|it| it.metadata().target() == RECONCILE_SPAN)
            && let Some(fields) = span.extensions().get::<FormattedFields<N>>()
            && let Some(unclosed) = line.trim_end().strip_suffix('}')
        {
            return writeln!(writer, "{unclosed},\"reconcile\":{fields}}}");
        }
        writer.write_str(&line)
    }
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

/// Writes an event to standard error as one line. The formatter passes each event in a single call.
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

/// Returns the filter for a log level. Dependencies never log below `info`.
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
