//! Tests that a node reads configuration, grants, PEM and password files in the formats that editors and
//! secret stores produce.

use std::path::PathBuf;
use std::process::Stdio;

use crate::support::RedisClient;
use crate::support::TestCa;
use crate::support::daemon::{ChildGuard, DaemonFixture};
use crate::support::nodes::{free_address, wait_until};

const PASSWORD: &str = "correct-horse-battery";

fn encode_utf16_with_bom(text: &str) -> Vec<u8> {
    format!("\u{feff}{}", text.replace('\n', "\r\n")).encode_utf16().flat_map(u16::to_le_bytes).collect()
}

/// Configures a node that uses every kind of file. Returns the node, its Redis address and the file paths.
/// The node's CA is the first certificate in a bundle.
fn node_with_every_file() -> (DaemonFixture, String, Vec<PathBuf>) {
    let address = free_address();
    let daemon = DaemonFixture::new(&format!(
        "[redis]\nlisten = '{address}'\npassword_file = '@/password'\n[access]\ngrants_file = '@/grants'\n"
    ));
    let dir = daemon.cluster.dir();
    let read = |name: &str| std::fs::read_to_string(dir.join(name)).unwrap();
    let config = read("eu-1.toml").replace("[tls]\n", "[tls]\ncrl_file = '@/tls/revoked.pem'\n");
    daemon.cluster.ca().write_crl(&[]);
    TestCa::new(&dir.join("other"));
    let files = [
        ("eu-1.toml", config.replace("'@", &format!("'{}", dir.display()))),
        ("password", format!("{PASSWORD}\n")),
        ("grants", "[[grant]]\nclient = '*'\nnamespaces = ['*']\nroles = ['app', 'operate']\n".to_owned()),
        ("tls/ca.pem", read("tls/ca.pem") + &read("other/ca.pem")),
    ];
    files.iter().for_each(|(name, text)| std::fs::write(dir.join(name), text).unwrap());
    let others = ["cluster.key", "tls/eu-1.pem", "tls/eu-1.key", "tls/revoked.pem"];
    let paths = files.iter().map(|(name, _)| *name).chain(others).map(|name| dir.join(name)).collect();
    (daemon, address, paths)
}

#[tokio::test(flavor = "multi_thread")]
async fn node_accepts_files_with_bom_crlf_utf16_or_joined_lines() {
    let forms: [fn(&str) -> Vec<u8>; 3] = [
        |text| format!("\u{feff}{}", text.replace('\n', "\r\n")).into(),
        encode_utf16_with_bom,
        |text| {
            if text.contains("-----BEGIN") { text.replace('\n', " ").into() } else { text.trim_end().into() }
        },
    ];
    for form in forms {
        let (daemon, address, paths) = node_with_every_file();
        for path in paths {
            std::fs::write(&path, form(&std::fs::read_to_string(&path).unwrap())).unwrap();
        }
        let checked = daemon.run_config_check();
        assert!(checked.status.success(), "{checked:?}");
        let _running = ChildGuard(daemon.command().stderr(Stdio::null()).spawn().unwrap());
        daemon.cluster.connect_to_process(0).await.create_session().await;
        RedisClient::connect(&address)
            .await
            .assert_replies(&[(&format!("AUTH {PASSWORD}"), "OK"), ("SET k v", "OK")])
            .await;
    }
}

#[test]
fn invalid_file_error_names_file_and_cause_but_not_content() {
    let (daemon, ..) = node_with_every_file();
    let path = |name: &str| daemon.cluster.dir().join(name);
    let read = |name: &str| std::fs::read_to_string(path(name)).unwrap();
    let key = read("tls/eu-1.key");
    daemon.cluster.ca().issue("another", &[]);
    let without_bom = |text: &str| encode_utf16_with_bom(text)[2..].to_vec();
    let in_config = |from: &str, to: &str| read("eu-1.toml").replace(from, to).into_bytes();
    let key_file = format!("'{}'", path("tls/eu-1.key").display());
    let url = format!("[redis]\nlisten = 'redis://:{PASSWORD}@");
    let cases: [(&str, Vec<u8>, &[&str]); 12] = [
        ("tls/eu-1.key", key.replace('\n', "")[..150].into(), &["eu-1.key", "truncated"]),
        ("tls/eu-1.key", key.replace("PRIVATE", "ENCRYPTED PRIVATE").into(), &["eu-1.key", "encrypted"]),
        ("tls/eu-1.key", read("tls/another.key").into(), &["eu-1.key", "eu-1.pem", "does not match"]),
        ("tls/eu-1.key", without_bom(&key), &["eu-1.key", "UTF-16"]),
        ("tls/eu-1.pem", (read("tls/ca.pem") + &read("tls/eu-1.pem")).into(), &["eu-1.pem", "wrong order"]),
        ("tls/eu-1.pem", key.clone().into(), &["eu-1.pem", "no PEM certificate"]),
        ("grants", without_bom(&read("grants")), &["grants", "UTF-16"]),
        ("password", b"p\xe4ssword-in-latin-1".into(), &["redis.password_file", "not valid UTF-8"]),
        ("password", format!("{PASSWORD} \n").into(), &["warning", "redis.password_file", "space"]),
        ("eu-1.toml", in_config("bootstrap = true", "bootstrap = 'yes'"), &["eu-1.toml", "node.bootstrap"]),
        ("eu-1.toml", in_config(&key_file, &format!("'''{key}'''")), &["a key instead of a file name"]),
        ("eu-1.toml", in_config("[redis]\nlisten = '", &url), &["redis.listen"]),
    ];
    let key_start = &key.lines().nth(1).unwrap()[..20];
    let in_decimal = format!("{:?}", key_start.as_bytes());
    for (name, content, expected) in cases {
        let before = read(name);
        std::fs::write(path(name), content).unwrap();
        let output = daemon.run_config_check();
        let output_text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.success(), expected[0] == "warning", "{output_text}");
        assert!(expected.iter().all(|part| output_text.contains(part)), "{expected:?}: {output_text}");
        assert!(
            [key_start, &in_decimal[1..40], PASSWORD, "ssword-in-l"]
                .iter()
                .all(|secret| !output_text.contains(secret)),
            "{output_text}"
        );
        std::fs::write(path(name), before).unwrap();
    }
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn notifies_systemd_on_abstract_socket_and_expands_tilde_in_paths() {
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::{SocketAddr, UnixDatagram};

    let daemon = DaemonFixture::new("");
    let home = daemon.cluster.dir();
    let config = std::fs::read_to_string(&daemon.config_file).unwrap();
    std::fs::write(&daemon.config_file, config.replace(home.to_str().unwrap(), "~")).unwrap();
    let name = home.display().to_string();
    let socket = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
    socket.set_nonblocking(true).unwrap();
    let mut command = daemon.command();
    command
        .env("NOTIFY_SOCKET", format!("@{name}"))
        .env("WATCHDOG_USEC", "900000")
        .env("HOME", home)
        .current_dir(home);
    let _running = ChildGuard(command.stderr(Stdio::null()).spawn().unwrap());
    for expected in ["READY=1\n", "WATCHDOG=1\n"] {
        let mut state = [0; 64];
        wait_until(expected, async || {
            socket.recv(&mut state).is_ok_and(|length| &state[..length] == expected.as_bytes())
        })
        .await;
    }
    assert!(home.join("eu-1").is_dir() && !home.join("~").exists());
}
