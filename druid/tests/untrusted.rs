//! Secrets and escape codes go into the files, names and answers that `druid` reads, and neither comes out in what
//! it prints. `PROPTEST_CASES` asks for more cases.

mod api_server;
mod damage;
mod data;
mod files;
mod output;
mod peers;
mod server;
