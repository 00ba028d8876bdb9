//! The inputs with which fuzzing begins: files as a volume or a controller leaves them, and messages of good clients.

use std::path::Path;

/// Requests to the HTTP server.
const HTTP: [&str; 3] = [
    "GET /metrics?x=1 HTTP/1.1\r\nHost: a\r\nAccept: text/html\r\n\r\n",
    "HEAD / HTTP/1.0\r\n\r\n",
    "POST /health HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n",
];

pub fn write(target: &str, folder: &Path) -> std::io::Result<()> {
    let corpus = match target {
        "http" => HTTP.map(|request| request.as_bytes().to_vec()).to_vec(),
        "kafka" | "sasl" => plimsoll_kafka::fuzz::corpus(target),
        "journal" | "identity" => plimsoll_controller::fuzz::corpus(target),
        _ => plimsoll_storage::fuzz::corpus(),
    };
    for (number, input) in corpus.into_iter().enumerate() {
        #[expect(clippy::disallowed_methods, reason = "files for the fuzzer, not for a volume")]
        std::fs::write(folder.join(format!("seed-{number:03}")), input)?;
    }
    Ok(())
}
