use super::*;
use crate::flags::parse_duration;

pub(super) fn read(arguments: &[&str]) -> Result<Config, UsageError> {
    read_with(arguments, &[])
}

pub(super) fn read_with(arguments: &[&str], environment: &[(&str, &str)]) -> Result<Config, UsageError> {
    Config::read(
        arguments.iter().map(OsString::from),
        environment.iter().map(|(name, value)| (name.into(), value.into())),
    )
}

pub(super) fn error(arguments: &[&str]) -> String {
    read(arguments).unwrap_err().message
}

/// The configuration without the parts that repeat the spelling of the flags.
fn meaning(flags: &[&str]) -> Config {
    let config = read(flags).unwrap();
    Config { warnings: Vec::new(), public_flags: BTreeMap::new(), public_arguments: Vec::new(), ..config }
}

#[test]
fn a_bug_report_shows_only_values_that_cannot_be_secret() {
    let flags = [
        "--max-txn-ops=7",
        "--data-dir=/data",
        "--discovery-password=1234",
        "--initial-cluster-token=word",
        "--backup-to=/backups/ann:word@host",
    ];
    let shown = read(&flags).unwrap().public_flags;
    assert_eq!(Vec::from_iter(shown.values()), ["(hidden)", "/data", "(hidden)", "(hidden)", "7"]);
}

#[test]
fn each_flag_for_a_credential_is_declared_secret() {
    let credentials = flags::all()
        .filter(|flag| ["token", "user", "password", "secret"].iter().any(|word| flag.name.ends_with(word)));
    let public = Vec::from_iter(credentials.filter(|flag| flag.is_public()).map(|flag| flag.name));
    assert!(public.is_empty(), "give these flags `value_name = SECRET`: {public:?}");
}

#[test]
fn clients_see_only_public_values_of_the_command_line() {
    let config = read_with(&["--name", "a", "-initial-cluster-token", "word"], &[("ETCD_DATA_DIR", "/data")]);
    assert_eq!(config.unwrap().public_arguments, ["--initial-cluster-token=(hidden)", "--name=a"]);
}

#[test]
fn a_member_that_others_may_call_by_any_name_mentions_the_rule_for_v2() {
    let flags =
        ["--listen-client-urls=http://0.0.0.0:1", "--advertise-client-urls=http://a:1", "--enable-v2"];
    assert!(read(&flags).unwrap().warnings[0].contains("--host-whitelist"));
    assert!(read(&[&flags[..], &["--host-whitelist=a,b"]].concat()).unwrap().warnings.is_empty());
}

#[test]
fn odd_values_that_etcd_accepts_mean_the_default() {
    for flag in [
        "--bcrypt-cost=1",
        "--debug",
        "--log-format=",
        "--log-level=",
        "--log-outputs=systemd/journal",
        "--logger=capnslog",
        "--metrics=",
        "--snapshot-count=0",
        "--data-dir=",
        "--listen-metrics-urls=",
        "--tls-min-version=",
        "--tls-max-version=",
    ] {
        assert_eq!(meaning(&[flag]), meaning(&[]), "{flag}");
    }
}

#[test]
fn the_configuration_needs_no_flags() {
    let config = read(&[]).unwrap();
    assert_eq!(config.name, "default");
    assert_eq!(config.data_dir, PathBuf::from("default.etcd"));
    assert_eq!(config.listen_client_urls, [Url::parse("http://localhost:2379").unwrap()]);
    assert_eq!(config.listen_peer_urls, [Url::parse("http://localhost:2380").unwrap()]);
    assert_eq!(config.initial_cluster.unwrap()["default"], [Url::parse("http://localhost:2380").unwrap()]);
    assert_eq!(config.quota_bytes, None);
    assert_eq!(config.election_timeout, Duration::from_secs(1));
    assert!(config.warnings.is_empty());
}

#[test]
fn flags_have_one_dash_or_two_and_an_equals_sign_or_a_space() {
    for form in [&["-name=a"][..], &["--name=a"], &["-name", "a"], &["--name", "a"]] {
        let config = read(form).unwrap();
        assert_eq!((config.name.as_str(), config.data_dir), ("a", PathBuf::from("a.etcd")), "{form:?}");
    }
}

#[test]
fn an_empty_encryption_key_file_is_rejected() {
    assert!(error(&["--encryption-key-file="]).contains("--encryption-key-file is empty: give the path"));
    assert_eq!(read(&[]).unwrap().encryption_key_file, None);
}

#[test]
fn boolean_flags_may_omit_their_value() {
    for (form, expected) in
        [("--pre-vote", true), ("-pre-vote=true", true), ("--pre-vote=false", false), ("--pre-vote=0", false)]
    {
        assert_eq!(read(&[form]).unwrap().pre_vote, expected, "{form}");
    }
    assert_eq!(error(&["--pre-vote=maybe"]), "invalid boolean value \"maybe\" for -pre-vote: parse error");
}

#[test]
fn the_last_of_repeated_flags_wins() {
    assert_eq!(read(&["--name=a", "-name", "b", "--name=c"]).unwrap().name, "c");
}

#[test]
fn the_environment_sets_flags() {
    let config =
        read_with(&[], &[("ETCD_NAME", "e"), ("ETCD_DATA_DIR", ""), ("ETCD_HEARTBEAT_INTERVAL", "50")])
            .unwrap();
    assert_eq!((config.name.as_str(), config.heartbeat_interval), ("e", Duration::from_millis(50)));
    assert_eq!(config.data_dir, PathBuf::from("e.etcd"), "an empty variable is ignored");
}

#[test]
fn a_flag_set_twice_by_variable_and_argument_is_rejected() {
    let usage = read_with(&["--name=a"], &[("ETCD_NAME", "a")]).unwrap_err();
    assert_eq!(usage.exit, 1);
    assert_eq!(
        usage.message,
        "conflicting environment variable \"ETCD_NAME\" is shadowed by corresponding command-line flag \
         (either unset environment variable or disable flag)"
    );
}

#[test]
fn an_unknown_variable_causes_a_warning() {
    let config = read_with(&[], &[("ETCD_NONSENSE", "1")]).unwrap();
    assert_eq!(config.warnings, ["unrecognized environment variable ETCD_NONSENSE"]);
}

#[test]
fn an_unknown_flag_exits_2_with_a_suggestion() {
    let usage = read(&["--data-dri=/x"]).unwrap_err();
    assert_eq!(usage.exit, 2);
    assert!(
        usage.message.contains("--data-dri") && usage.message.contains("--data-dir"),
        "{}",
        usage.message
    );
}

#[test]
fn positional_arguments_are_rejected() {
    let usage = read(&["serve"]).unwrap_err();
    assert_eq!(
        (usage.message.as_str(), usage.exit),
        ("\"serve\" is not a valid flag or command; see `quorate --help`", 1)
    );
}

#[test]
fn a_flag_without_a_value_is_rejected() {
    assert_eq!(error(&["--name"]), "flag needs an argument: -name");
}

#[test]
fn flags_without_effect_cause_a_warning_unless_at_default() {
    let config =
        read(&["--max-snapshots=5", "--enable-pprof=false", "--backend-batch-interval", "100ms"]).unwrap();
    assert_eq!(
        config.warnings,
        ["--backend-batch-interval has no effect in Quorate: a setting of etcd's storage engine, which \
             Quorate does not have"]
    );
}

#[test]
fn auto_compaction_keeps_a_duration_or_a_number_of_revisions() {
    let retention = |arguments: &[&str]| read(arguments).unwrap().retention;
    let hours = |hours: u64| Retention::Time(Duration::from_secs(hours * 3_600));
    assert_eq!(retention(&[]), Retention::All);
    assert_eq!(retention(&["--auto-compaction-retention=0s"]), Retention::All);
    assert_eq!(retention(&["--auto-compaction-retention=2"]), hours(2));
    assert_eq!(retention(&["--auto-compaction-mode=periodic", "--auto-compaction-retention=60m"]), hours(1));
    assert_eq!(retention(&["--auto-compaction-mode=", "--auto-compaction-retention="]), retention(&[]));
    let by_number = retention(&["--auto-compaction-mode=revision", "--auto-compaction-retention=1000"]);
    assert_eq!(by_number, Retention::Revisions { count: 1_000, every: Duration::from_secs(300) });
    for (wrong, why) in [
        (
            "--auto-compaction-mode=often",
            "unknown auto-compaction-mode \"often\" (--auto-compaction-mode takes periodic, revision)",
        ),
        (
            "--auto-compaction-retention=-1",
            "error parsing CompactionRetention: \"-1\" is not a duration such as 30m \
             (--auto-compaction-retention)",
        ),
    ] {
        let usage = read(&[wrong]).unwrap_err();
        assert_eq!((usage.message.as_str(), usage.exit), (why, 1));
    }
}

#[test]
fn a_configuration_file_replaces_all_other_settings() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    std::fs::write(path, "name: f\nheartbeat-interval: 50\nodd: 1\n").unwrap();
    let config =
        read_with(&["--config-file", path, "--name=a"], &[("ETCD_NAME", "e"), ("ETCD_SNAPSHOT_COUNT", "7")])
            .unwrap();
    assert_eq!(
        (config.name.as_str(), config.heartbeat_interval, config.snapshot_count),
        ("f", Duration::from_millis(50), 10_000)
    );
    let warnings = [
        format!("ignoring the unknown setting odd in {path} (--config-file)"),
        format!("ignoring --name: with --config-file={path}, all settings come from the file"),
        format!("ignoring ETCD_NAME: with --config-file={path}, all settings come from the file"),
        format!("ignoring ETCD_SNAPSHOT_COUNT: with --config-file={path}, all settings come from the file"),
    ];
    assert_eq!(config.warnings, warnings);
    assert_eq!(read_with(&[], &[("ETCD_CONFIG_FILE", path)]).unwrap().name, "f");

    std::fs::write(path, "snapshot-count: many\n").unwrap();
    let usage = read(&["--config-file", path]).unwrap_err();
    assert_eq!(
        (usage.message, usage.exit),
        (format!("invalid value \"many\" for snapshot-count in {path}: parse error"), 1)
    );
}

#[test]
fn known_feature_gates_are_accepted_and_others_rejected() {
    let config = read(&["--feature-gates=InitialCorruptCheck=true,CompactHashCheck=false"]).unwrap();
    assert_eq!(config.warnings, ["CompactHashCheck=false in --feature-gates has no effect in Quorate"]);
    for (given, why) in [
        ("Nonsense=true", "unrecognized feature gate: Nonsense"),
        ("InitialCorruptCheck", "missing bool value for InitialCorruptCheck"),
        (
            "InitialCorruptCheck=maybe",
            "invalid value of InitialCorruptCheck=maybe, err: strconv.ParseBool: parsing \"maybe\": invalid \
             syntax",
        ),
    ] {
        let usage = read(&["--feature-gates", given]).unwrap_err();
        assert_eq!(
            (usage.message, usage.exit),
            (format!("invalid value {given:?} for flag -feature-gates: {why}"), 2)
        );
    }
}

#[test]
fn set_member_local_addr_selects_the_source_address() {
    const URLS: &str =
        "--initial-advertise-peer-urls=http://127.0.0.1:2380,http://n1:2380,http://10.0.0.7:2380";
    let cluster =
        "--initial-cluster=default=http://127.0.0.1:2380,default=http://n1:2380,default=http://10.0.0.7:2380";
    for (gates, expected) in [
        ("SetMemberLocalAddr=true", Some("10.0.0.7")),
        ("SetMemberLocalAddr=false,AllAlpha=true", None),
        ("AllAlpha=true", Some("10.0.0.7")),
        ("", None),
    ] {
        let config = read(&[URLS, cluster, "--feature-gates", gates]).unwrap();
        assert_eq!(config.local_peer_address, expected.map(|address| address.parse().unwrap()), "{gates}");
    }
    assert_eq!(read(&["--feature-gates=SetMemberLocalAddr=true"]).unwrap().local_peer_address, None);
}

#[test]
fn invalid_values_exit_2_as_arguments_and_1_as_variables() {
    for wrong in [
        "--snapshot-count=many",
        "--pre-vote=maybe",
        "--watch-progress-notify-interval=soon",
        "--listen-peer-urls=x",
        "--max-snapshots=x",
    ] {
        assert_eq!(read(&[wrong]).unwrap_err().exit, 2, "{wrong}");
    }
    let usage = read_with(&[], &[("ETCD_SNAPSHOT_COUNT", "many")]).unwrap_err();
    assert_eq!(
        (usage.message.as_str(), usage.exit),
        ("invalid value \"many\" for ETCD_SNAPSHOT_COUNT: parse error", 1)
    );
    for unfit in ["--heartbeat-interval=0", "--log-level=loud", "--election-timeout=50001"] {
        assert_eq!(read(&[unfit]).unwrap_err().exit, 1, "{unfit}");
    }
}

#[test]
fn cors_accepts_all_origins_or_a_list() {
    assert_eq!(read(&[]).unwrap().cors, Cors::SameOrigin);
    assert_eq!(read(&["--cors=*"]).unwrap().cors, Cors::Any);
    let named = Cors::Only(["http://a.b:80".to_owned(), "https://c:1".to_owned()].into());
    assert_eq!(read(&["--cors=http://a.b:80,https://c:1"]).unwrap().cors, named);
    for (wrong, why) in [
        ("a.b", "URL scheme must be http, https, unix, or unixs: a.b"),
        ("http://a.b", "URL address does not have the form \"host:port\": http://a.b"),
        ("http://a.b:80,*", "URL scheme must be http, https, unix, or unixs: *"),
    ] {
        let usage = read(&["--cors", wrong]).unwrap_err();
        assert_eq!(
            (usage.message, usage.exit),
            (format!("invalid value {wrong:?} for flag -cors: {why}"), 2)
        );
    }
}

#[test]
fn logs_are_json_by_default() {
    assert_eq!(read(&[]).unwrap().log.format, LogFormat::Json);
    assert_eq!(read(&["--log-format=console"]).unwrap().log.format, LogFormat::Console);
}

#[test]
fn log_rotation_reads_the_settings_of_etcd() {
    let to_file = |settings: &str| {
        let settings = format!("--log-rotation-config-json={settings}");
        read(&["--enable-log-rotation", "--log-outputs=stderr,a.log", &settings])
            .map(|config| config.log.rotation.unwrap())
    };
    assert_eq!(read(&["--log-rotation-config-json=nonsense"]).unwrap().log.rotation, None);
    let by_default =
        LogRotation { file_bytes: 100 << 20, days: None, files: None, local_time: false, compress: false };
    for settings in [
        "{}",
        r#"{"maxsize": 0, "maxage": null, "unknown": []}"#,
        flags::find("log-rotation-config-json").unwrap().default,
    ] {
        assert_eq!(to_file(settings), Ok(by_default), "{settings}");
    }
    let all = r#"{"maxsize": 1, "MaxAge": 2, "maxbackups": 3, "localtime": true, "compress": true}"#;
    assert_eq!(
        to_file(all),
        Ok(LogRotation {
            file_bytes: 1 << 20,
            days: Some(2),
            files: Some(3),
            local_time: true,
            compress: true
        })
    );
    for (settings, expected) in [
        ("", "improperly formatted log rotation config: EOF while parsing"),
        ("{}}", "improperly formatted log rotation config: trailing characters"),
        ("null", "invalid log rotation config: expected a JSON object, found null"),
        (
            r#"{"maxsize": -1}"#,
            "invalid log rotation config: maxsize must be a number of at least 0, not -1 \
             (--log-rotation-config-json)",
        ),
        (
            r#"{"compress": 1}"#,
            "invalid log rotation config: compress must be true or false, not 1 (--log-rotation-config-json)",
        ),
    ] {
        let message = to_file(settings).unwrap_err().message;
        assert!(message.starts_with(expected), "{message}");
    }
    for outputs in ["--log-outputs=default", "--log-outputs=stdout", "--log-outputs=a.log,b.log"] {
        let message = error(&["--enable-log-rotation", outputs]);
        assert!(message.starts_with("--log-outputs requires a single file path"), "{message}");
    }
}

#[test]
fn version_prints_the_etcd_version_first() {
    let usage = read(&["-version"]).unwrap_err();
    assert!(usage.is_requested && usage.exit == 0);
    assert!(usage.message.starts_with("etcd Version: 3.7.5\nQuorate Version: "), "{}", usage.message);
}

#[test]
fn help_lists_exactly_the_supported_flags() {
    let usage = read(&["--help"]).unwrap_err();
    assert!(usage.is_requested && usage.exit == 0);
    for flag in flags::all() {
        assert_eq!(
            usage.message.contains(&format!("--{} ", flag.name))
                || usage.message.contains(&format!("--{}=", flag.name)),
            flag.support == flags::Support::Served,
            "{}",
            flag.name
        );
    }
}

#[test]
fn invalid_values_have_the_error_messages_of_etcd() {
    let long = "--election-timeout=50001";
    for (arguments, expected) in [
        (&["--heartbeat-interval=0"][..], "--heartbeat-interval must be >0 (set to 0ms)"),
        (&["--election-timeout=0"], "--election-timeout must be >0 (set to 0ms)"),
        (
            &["--election-timeout=499"],
            "--election-timeout[499ms] should be at least as 5 times as --heartbeat-interval[100ms]",
        ),
        (&[long], "--election-timeout[50001ms] is too long, and should be set less than 50000ms"),
        (
            &["--initial-cluster-state=old"],
            "invalid value \"old\" for flag -initial-cluster-state: invalid value",
        ),
        (&["--v2-deprecation=x"], "invalid value \"x\" for flag -v2-deprecation: invalid value \"x\""),
        (&["--snapshot-count=many"], "invalid value \"many\" for flag -snapshot-count: parse error"),
        (
            &["--snapshot-catchup-entries=-1"],
            "invalid value \"-1\" for flag -snapshot-catchup-entries: parse error",
        ),
        (
            &["--log-level=loud"],
            "unrecognized level: \"loud\" (--log-level takes debug, info, warn, error, panic, fatal)",
        ),
        (
            &["--listen-client-urls=http://127.0.0.1:1"],
            "--advertise-client-urls is required when --listen-client-urls is set explicitly",
        ),
        (
            &["--listen-peer-urls=http://example.com:2380"],
            "expected IP in URL for binding (http://example.com:2380) (--listen-peer-urls)",
        ),
        (
            &["--listen-peer-urls=http://127.0.0.1"],
            "invalid value \"http://127.0.0.1\" for flag -listen-peer-urls: URL address does not have the \
             form \"host:port\": http://127.0.0.1",
        ),
    ] {
        assert_eq!(error(arguments), expected);
    }
}

#[test]
fn max_request_bytes_has_an_upper_bound() {
    assert_eq!(read(&["--max-request-bytes=125829120"]).unwrap().max_request_bytes, 125_829_120);
    let message = error(&["--max-request-bytes=125829121"]);
    assert!(
        message.contains("--max-request-bytes=125829121 is too large: the maximum is 125829120"),
        "{message}"
    );
}

#[test]
fn a_host_name_equals_its_address_in_initial_cluster() {
    let flags = [
        "--initial-cluster=default=http://127.0.0.1:2380",
        "--initial-advertise-peer-urls=http://localhost:2380",
    ];
    assert!(read(&flags).unwrap().initial_cluster.is_ok());
}

/// The flag is not checked on the command line, because a member with data ignores it.
#[test]
fn an_invalid_initial_cluster_fails_only_when_it_is_used() {
    for (flag, expected) in [
        (
            "--initial-cluster=a=http://localhost:2380",
            "couldn't find local name \"default\" in the initial cluster configuration (--name is \
             \"default\", --initial-cluster names a)",
        ),
        (
            "--initial-cluster=default=http://localhost:9",
            "--initial-cluster has default=http://localhost:9 but \
             --initial-advertise-peer-urls=http://localhost:2380; both must resolve to the same addresses",
        ),
        (
            "--initial-cluster=default=http://localhost:2380,b=http://localhost:2380",
            "duplicate URL http://localhost:2380 in --initial-cluster: used by b and by default",
        ),
    ] {
        assert_eq!(read(&[flag]).unwrap().initial_cluster.unwrap_err().to_string(), expected);
    }
}

#[test]
fn durations_have_the_notation_of_go() {
    for (text, expected) in [
        ("100ms", Some(Duration::from_millis(100))),
        ("1h0m0s", Some(Duration::from_secs(3_600))),
        ("1.5s", Some(Duration::from_millis(1_500))),
        ("1µs", Some(Duration::from_micros(1))),
        ("0", Some(Duration::ZERO)),
        ("", None),
        ("10", None),
        ("s", None),
        ("1d", None),
        ("1..5s", None),
    ] {
        assert_eq!(parse_duration(text), expected, "{text:?}");
    }
}

#[test]
fn sizes_and_durations_accept_units() {
    for (flag, with_unit, bare) in [
        ("--quota-backend-bytes", "8GiB", "8589934592"),
        ("--quota-backend-bytes", "2GB", "2000000000"),
        ("--max-request-bytes", "512KiB", "524288"),
        ("--memory-budget-bytes", "128MiB", "134217728"),
        ("--heartbeat-interval", "50ms", "50"),
        ("--election-timeout", "1.5s", "1500"),
        ("--auth-token-ttl", "1h", "3600"),
    ] {
        assert_eq!(meaning(&[flag, with_unit]), meaning(&[flag, bare]), "{flag}");
    }
    assert_eq!(read(&["--quota-backend-bytes=1TiB"]).unwrap().quota_bytes, Some(1 << 40));
    assert_eq!(read(&["--quota-backend-bytes=-1"]).unwrap().quota_bytes, None);
}

#[test]
fn invalid_sizes_and_durations_are_rejected() {
    for (flag, value, why) in [
        ("-quota-backend-bytes", "8G", "the unit must be KiB, MiB, GiB, TiB, kB, MB, GB or TB"),
        ("-quota-backend-bytes", "8388608TiB", "parse error"),
        ("-max-request-bytes", "-1KiB", "parse error"),
        ("-memory-budget-bytes", "1MiB", "must be 0 or at least 67108864"),
        ("-heartbeat-interval", "500us", "must be a multiple of 1ms"),
        ("-auth-token-ttl", "1.5s", "must be a multiple of 1s"),
    ] {
        assert_eq!(error(&[flag, value]), format!("invalid value {value:?} for flag {flag}: {why}"));
    }
}
