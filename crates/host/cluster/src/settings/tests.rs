use std::path::Path;

use datadir::Instance;

use super::*;

/// A data directory, and a settings file beside it.
struct Fixture {
    dir: tempfile::TempDir,
    instance: Instance,
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let instance = Instance::open(&dir.path().join("data")).unwrap();
        Self { dir, instance }
    }

    fn file(&self) -> String {
        self.dir.path().join("stead.yaml").display().to_string()
    }

    /// Resolves and saves the settings for a start with these flags.
    fn start(&self, flags: &[&str]) -> Result<EffectiveSettings, String> {
        let command = Settings::augment_args(clap::Command::new("up").no_binary_name(true));
        let mut matches = command.try_get_matches_from(flags).map_err(|error| error.to_string())?;
        let raw = Settings::from_arg_matches_mut(&mut matches).unwrap().raw;
        let effective = EffectiveSettings::resolve(&raw, &self.instance.dir, &[])
            .map_err(|error| format!("{error:#}"))?;
        effective.save(&self.instance).unwrap();
        Ok(effective)
    }

    fn listen_address(&self, flags: &[&str]) -> String {
        self.start(flags).unwrap().settings.listen.to_string()
    }

    /// Returns the error for a settings file with this text.
    fn file_error(&self, text: &str) -> String {
        std::fs::write(self.file(), text).unwrap();
        let message = self.start(&["--config", &self.file()]).unwrap_err();
        let prefix = format!("cannot use the settings in {}: ", self.file());
        message.strip_prefix(&prefix).unwrap_or_else(|| panic!("{message}")).to_owned()
    }
}

#[test]
fn start_without_flags_reuses_saved_flags() {
    let fixture = Fixture::new();
    assert_eq!(fixture.listen_address(&[]), "127.0.0.1:6443");
    assert!(!fixture.instance.settings().exists(), "there is nothing to save");
    let flags = [
        "--listen=0.0.0.0:7443",
        "--no-node",
        "--registry-mirror=docker.io=http://127.0.0.1:5000",
        "--registry-mirror=quay.io=http://me:secret@127.0.0.1:5001",
        "--allowed-unsafe-sysctls=kernel.msg*,net.core.somaxconn",
        "--eviction-hard=",
        "--image-gc-high-threshold=99",
    ];
    let first = format!("{:?}", fixture.start(&flags).unwrap().settings);
    let second = fixture.start(&[]).unwrap();
    let without_source = |text: &str| text.split_once("config:").unwrap().1.to_owned();
    assert_eq!(without_source(&format!("{:?}", second.settings)), without_source(&first));
    assert!(second.settings.no_node && second.settings.registry_mirror.len() == 2);
    assert_eq!(
        second.summary().unwrap(),
        "settings besides the defaults: listen 0.0.0.0:7443 (flag of an earlier start); no-node true (flag of an earlier \
         start); registry-mirror docker.io=http://127.0.0.1:5000,quay.io=http://…@127.0.0.1:5001 (flag of an earlier \
         start); eviction-hard \"\" (flag of an earlier start); image-gc-high-threshold 99 (flag of an earlier start); \
         allowed-unsafe-sysctls kernel.msg*,net.core.somaxconn (flag of an earlier start)"
    );
}

#[test]
fn defaults_and_forgotten_settings_are_not_saved() {
    let fixture = Fixture::new();
    fixture.start(&["--listen=0.0.0.0:7443", "--no-node", "--dns-listen=127.0.0.1:53"]).unwrap();
    let effective = fixture.start(&["--listen=127.0.0.1:6443", "--no-node=false"]).unwrap();
    assert!(!effective.settings.no_node);
    assert_eq!(
        effective.summary().unwrap(),
        "settings besides the defaults: dns-listen 127.0.0.1:53 (flag of an earlier start)"
    );
    for forgotten in ["dns-listen", "all"] {
        let effective = EffectiveSettings::resolve(
            &RawSettings::default(),
            &fixture.instance.dir,
            &[forgotten.to_owned()],
        )
        .unwrap();
        assert_eq!(effective.settings.dns_listen, None);
    }
    assert_eq!(parse_forget_name("dns-listen").unwrap(), "dns-listen");
    let message = parse_forget_name("node-name").unwrap_err();
    assert!(
        message.starts_with("write config, listen, node-ip, no-node, ") && message.ends_with(", all"),
        "{message}"
    );
}

#[test]
fn pod_cidr_is_saved_without_a_node() {
    let fixture = Fixture::new();
    fixture.start(&["--no-node", "--pod-cidr=10.50.0.0/16,fd00:50::/64"]).unwrap();
    let settings = fixture.start(&["--no-node=false"]).unwrap().settings;
    assert_eq!((settings.no_node, settings.pod_cidr.to_string().as_str()), (false, "10.50.0.0/16"));
}

#[test]
fn flag_overrides_file_and_file_overrides_saved_flags() {
    let fixture = Fixture::new();
    fixture.start(&["--listen=127.0.0.1:1", "--dns-listen=127.0.0.1:53"]).unwrap();
    std::fs::write(fixture.file(), "listen: 127.0.0.1:2\n").unwrap();
    let config = fixture.file();
    assert_eq!(fixture.listen_address(&["--config", &config]), "127.0.0.1:2");
    // The path of the file is saved, too.
    assert_eq!(fixture.listen_address(&[]), "127.0.0.1:2");
    assert_eq!(fixture.listen_address(&["--listen=127.0.0.1:3"]), "127.0.0.1:3");
    assert_eq!(fixture.listen_address(&[]), "127.0.0.1:2");
    std::fs::write(&config, "#listen: 127.0.0.1:2\n").unwrap();
    let effective = fixture.start(&[]).unwrap();
    assert_eq!(
        effective.settings.listen.to_string(),
        "127.0.0.1:6443",
        "what the file replaced does not come back"
    );
    assert_eq!(effective.settings.dns_listen.unwrap().to_string(), "127.0.0.1:53");
    std::fs::remove_file(&config).unwrap();
    let message = fixture.start(&[]).unwrap_err();
    assert_eq!(
        message,
        format!(
            "there is no settings file {config}: specify one with --config FILE, or stop using it with \
             --forget config"
        )
    );
}

#[test]
fn file_may_have_bom_crlf_and_tabs() {
    let fixture = Fixture::new();
    let text = "\u{feff}# mine\r\nlisten:\t127.0.0.1:7\r\nno-node: yes\r\nregistry-mirror:\r\n\t- docker.io=http://127.0.0.1:5000\r\n\
                image-gc-high-threshold: 90\r\neviction-hard: \"\"\r\nallowed-unsafe-sysctls: kernel.msg*";
    std::fs::write(fixture.file(), text).unwrap();
    let settings = fixture.start(&["--config", &fixture.file()]).unwrap().settings;
    assert_eq!(settings.listen.to_string(), "127.0.0.1:7");
    assert!(settings.no_node);
    assert_eq!((settings.registry_mirror.len(), settings.allowed_unsafe_sysctls.len()), (1, 1));
}

#[test]
fn file_errors_include_line_number() {
    let fixture = Fixture::new();
    let cases = [
        ("# one\nlisten: localhost\n", "line 2: listen: write an IP address and a port, like 127.0.0.1:6443"),
        ("\n\nlisen: 127.0.0.1:1\n", "line 3: unknown setting \"lisen\": did you mean \"listen\"?"),
        (
            "registryMirror: x\n",
            "line 1: unknown setting \"registryMirror\": did you mean \"registry-mirror\"?",
        ),
        ("pod-cidr: [10.42.0.0/16]\n", "line 1: pod-cidr takes one value, and not a list"),
        ("dns-listen:\n", "line 1: dns-listen has no value: write one, or put a # before the line"),
        ("no-node: maybe\n", "line 1: no-node: write true or false"),
        ("node-name: 007\n", "line 1: node-name reads as 7: put quotes around the value"),
        ("image-gc-high-threshold: 101\n", "line 1: image-gc-high-threshold: 101 is not in 0..=100"),
        ("listen: 127.0.0.1:1\nlisten: 127.0.0.1:2\n", "line 2: duplicate key \"listen\" in this map"),
        ("listen 127.0.0.1:1\n", "expected one setting per line, like `listen: 127.0.0.1:6443`"),
    ];
    for (text, expect) in cases {
        assert_eq!(fixture.file_error(text), expect, "{text:?}");
    }
    let message = fixture.file_error("data-dir: /elsewhere\n");
    assert!(
        message.starts_with("line 1: unknown setting \"data-dir\": valid settings are listen, node-name, "),
        "{message}"
    );
    assert!(!message.contains(" config"), "{message}");
}

#[test]
fn unknown_saved_settings_are_ignored() {
    let fixture = Fixture::new();
    std::fs::write(fixture.instance.settings(), "listen: 127.0.0.1:8\nteleport: on\n").unwrap();
    assert_eq!(fixture.listen_address(&[]), "127.0.0.1:8");
}

#[test]
fn packaged_file_lists_every_setting_with_default() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../packaging/stead.yaml");
    let fixture = Fixture::new();
    let effective = fixture.start(&["--config", path.to_str().unwrap()]).unwrap();
    assert_eq!(effective.summary().unwrap().matches(';').count(), 0, "it says nothing as it is");

    let text = std::fs::read_to_string(path).unwrap();
    let uncomment = |line: &str| {
        line.strip_prefix('#').filter(|rest| !rest.is_empty() && !rest.starts_with(' ')).map(str::to_owned)
    };
    let text: Vec<String> = text.lines().filter_map(uncomment).collect();
    std::fs::write(fixture.file(), text.join("\n")).unwrap();
    let raw = file::read(Path::new(&fixture.file()), &file_setting_names(), file::UnknownSettings::Reject)
        .unwrap()
        .unwrap();
    for flag in flags() {
        let name = flag.get_long().unwrap();
        let Some(values) = raw.0.get(name) else {
            assert_eq!(name, CONFIG, "is missing");
            continue;
        };
        let defaults: Vec<String> =
            flag.get_default_values().iter().map(|value| value.to_string_lossy().into()).collect();
        assert!(defaults.is_empty() || defaults == *values, "{name}: {values:?}");
    }
}

#[test]
fn election_timeout_is_bounded() {
    let parse = |value| Fixture::new().start(&["--election-timeout", value]);
    assert_eq!(parse("5s").unwrap().settings.election_timeout, Duration::from_secs(5));
    for invalid in ["1s", "61s", "5", "500ms", "2.5s"] {
        assert!(parse(invalid).unwrap_err().contains("write a time from 2s to 1m"), "{invalid}");
    }
}
