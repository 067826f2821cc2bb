//! The first steps, printed when a member starts on a terminal without settings.

use crate::telemetry::logging;
use quorate_config::{Config, LogFormat};

/// Prints the banner, unless a program may read the log.
pub(super) fn print(config: &Config) {
    if let Some(text) = banner(config) {
        logging::print(&text);
    }
}

fn banner(config: &Config) -> Option<String> {
    let url = config.advertise_client_urls.first().filter(|_| config.log.format == LogFormat::Terminal)?;
    let data = std::path::absolute(&config.data_dir).unwrap_or_else(|_| config.data_dir.clone());
    Some(format!(
        "
  Quorate {} is ready. Ctrl-C stops it.

  Client URL      {url}
  Web console     {url}/
  Data directory  {}

  In another terminal, try:  quorate put greeting hello

",
        env!("CARGO_PKG_VERSION"),
        data.display()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_terminal_gets_the_banner_with_the_first_steps() {
        let mut config = Config::read([], []).unwrap();
        assert_eq!(banner(&config), None);
        config.log.format = LogFormat::Terminal;
        let text = banner(&config).unwrap();
        for part in ["http://localhost:2379\n", "http://localhost:2379/\n", "/default.etcd", "quorate put"] {
            assert!(text.contains(part), "{text}");
        }
    }
}
