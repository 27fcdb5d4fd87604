//! Tests that a node reads configuration, grants, PEM and password files in the formats that editors and
//! secret stores produce.

use std::path::PathBuf;
use std::process::Stdio;

use crate::redis::Redis;
use crate::support::Authority;
use crate::support::daemon::{Daemon, Running};
use crate::support::nodes::{free_address, until};

const PASSWORD: &str = "correct-horse-battery";

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{}", text.replace('\n', "\r\n")).encode_utf16().flat_map(u16::to_le_bytes).collect()
}

/// Configures a node that uses every kind of file. Returns the node, its Redis address and the file paths.
/// The node's CA is the first certificate in a bundle.
fn node_with_every_file() -> (Daemon, String, Vec<PathBuf>) {
    let address = free_address();
    let daemon = Daemon::new(&format!(
        "[redis]\nlisten = '{address}'\npassword_file = '@/password'\n[access]\ngrants_file = '@/grants'\n"
    ));
    let dir = daemon.world.dir();
    let read = |name: &str| std::fs::read_to_string(dir.join(name)).unwrap();
    let config = read("eu-1.toml").replace("[tls]\n", "[tls]\ncrl_file = '@/tls/revoked.pem'\n");
    daemon.world.authority().revoke(&[]);
    Authority::new(&dir.join("other"));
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
async fn a_node_serves_whatever_editor_has_saved_its_files() {
    let forms: [fn(&str) -> Vec<u8>; 3] = [
        |text| format!("\u{feff}{}", text.replace('\n', "\r\n")).into(),
        utf16,
        |text| {
            if text.contains("-----BEGIN") { text.replace('\n', " ").into() } else { text.trim_end().into() }
        },
    ];
    for form in forms {
        let (daemon, address, paths) = node_with_every_file();
        for path in paths {
            std::fs::write(&path, form(&std::fs::read_to_string(&path).unwrap())).unwrap();
        }
        let checked = daemon.check();
        assert!(checked.status.success(), "{checked:?}");
        let _running = Running(daemon.command().stderr(Stdio::null()).spawn().unwrap());
        daemon.world.attach(0).await.create().await;
        Redis::connect(&address)
            .await
            .assert_all(&[(&format!("AUTH {PASSWORD}"), "OK"), ("SET k v", "OK")])
            .await;
    }
}

#[test]
fn an_unusable_file_is_named_with_the_cause_and_without_its_content() {
    let (daemon, ..) = node_with_every_file();
    let path = |name: &str| daemon.world.dir().join(name);
    let read = |name: &str| std::fs::read_to_string(path(name)).unwrap();
    let key = read("tls/eu-1.key");
    daemon.world.authority().issue("another", &[]);
    let without_bom = |text: &str| utf16(text)[2..].to_vec();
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
        let output = daemon.check();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.success(), expected[0] == "warning", "{said}");
        assert!(expected.iter().all(|part| said.contains(part)), "{expected:?}: {said}");
        assert!(
            [key_start, &in_decimal[1..40], PASSWORD, "ssword-in-l"]
                .iter()
                .all(|secret| !said.contains(secret)),
            "{said}"
        );
        std::fs::write(path(name), before).unwrap();
    }
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn systemd_is_notified_on_an_abstract_socket_and_a_tilde_is_the_home_directory() {
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::{SocketAddr, UnixDatagram};

    let daemon = Daemon::new("");
    let home = daemon.world.dir();
    let config = std::fs::read_to_string(&daemon.config).unwrap();
    std::fs::write(&daemon.config, config.replace(home.to_str().unwrap(), "~")).unwrap();
    let name = home.display().to_string();
    let socket = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
    socket.set_nonblocking(true).unwrap();
    let mut command = daemon.command();
    command
        .env("NOTIFY_SOCKET", format!("@{name}"))
        .env("WATCHDOG_USEC", "900000")
        .env("HOME", home)
        .current_dir(home);
    let _running = Running(command.stderr(Stdio::null()).spawn().unwrap());
    for expected in ["READY=1\n", "WATCHDOG=1\n"] {
        let mut state = [0; 64];
        until(expected, async || {
            socket.recv(&mut state).is_ok_and(|length| &state[..length] == expected.as_bytes())
        })
        .await;
    }
    assert!(home.join("eu-1").is_dir() && !home.join("~").exists());
}
