//! Injects secrets and escape sequences into the files, names and responses that `druid` reads, and asserts that
//! neither appears in its output. Set `PROPTEST_CASES` to run more cases.

mod api_server;
mod damage;
mod data;
mod files;
mod output;
mod peers;
mod server;
