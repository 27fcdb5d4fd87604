use std::collections::BTreeSet;
use std::time::Duration;

use prost::Message;
use sojourn_proto::FILE_DESCRIPTOR_SET;

use super::*;

const FILE: &str = r#"
    [[grant]]
    client = "shop"
    namespaces = ["shop", "cart-*"]
    roles = ["app", "watch"]

    [[grant]]
    client = "ops"
    roles = ["operate"]

    [[limit]]
    client = "*"
    calls_per_second_max = 3
"#;

struct Still;

impl Clock for Still {
    fn monotonic(&self) -> Duration {
        Duration::from_secs(7)
    }

    fn wall_ms(&self) -> u64 {
        7_000
    }
}

fn access(text: &str) -> Arc<Access> {
    Access::new(Some(Grants::parse(text).unwrap()), None, Arc::new(Still))
}

#[test]
fn a_client_may_do_what_it_is_granted_and_nothing_else() {
    let access = access(FILE);
    let may = |client: &str, role, namespace| access.client(client).admit("Get", role, namespace).is_ok();
    assert!(may("shop", Role::App, "shop") && may("shop", Role::Read, "cart-eu"));
    assert!(!may("shop", Role::Admin, "shop") && !may("shop", Role::App, "bank"));
    assert!(!may("ops", Role::Read, "shop") && !may("stranger", Role::Read, "shop"));
    assert!(access.client("shop").sees("cart-") && !access.client("shop").sees("bank"));
    assert!(access.caller(None).admit("Get", Role::Admin, "bank").is_ok(), "this process itself");
    let refused = access.client("shop").admit("Get", Role::Export, "shop").unwrap_err();
    assert_eq!((refused.reason(), refused.fact("role")), (Reason::NotGranted, Some("export")));
}

#[test]
fn what_is_of_no_namespace_is_for_operators_and_strangers_call_nothing() {
    let access = access(FILE);
    let client = |name: &str| PeerIdentity::Client { name: name.to_owned() };
    let may = |name, method| access.may_call(&client(name), method).is_ok();
    for (path, _) in METHODS {
        assert!(!may("stranger", path), "{path}");
        assert_eq!(may("shop", path), role_of(path) != Some(Role::Operate), "{path}");
    }
    assert!(may("ops", "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"));
    assert!(!may("shop", "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"));
    let node = PeerIdentity::Node { name: "eu-1".into(), region: "eu".into() };
    assert!(access.may_call(&node, METHODS[0].0).is_ok());
}

#[test]
fn every_method_that_clients_can_call_has_its_role() {
    let files = prost_types::FileDescriptorSet::decode(FILE_DESCRIPTOR_SET).unwrap();
    let mut paths = BTreeSet::new();
    for file in files.file {
        for service in &file.service {
            let path = |method: &str| format!("/{}.{}/{method}", file.package(), service.name());
            paths.extend(service.method.iter().map(|method| path(method.name())));
        }
    }
    let between_nodes =
        |path: &String| path.starts_with("/sojourn.replication.") || path.starts_with("/sojourn.membership.");
    let known: BTreeSet<String> = METHODS.iter().map(|(path, _)| (*path).to_owned()).collect();
    let missing: Vec<_> = paths.difference(&known).filter(|path| !between_nodes(path)).collect();
    assert!(missing.is_empty() && paths.len() > 30, "{missing:?}");
}

#[test]
fn a_client_that_calls_too_fast_is_told_when_to_come_back() {
    let access = access(FILE);
    let (one, again) = (access.client("shop"), access.client("shop"));
    assert!(one.admit("Get", Role::Read, "shop").is_ok() && again.admit("Get", Role::Read, "shop").is_ok());
    assert!(one.admit("Get", Role::Read, "shop").is_ok());
    let refused = again.admit("Get", Role::Read, "shop").unwrap_err();
    assert_eq!(refused.reason(), Reason::TooManyCalls);
    assert_eq!(refused.into_error().retry_after_ms, 334);
    assert!(
        access
            .client("ops")
            .admit("Get", Role::Read, "shop")
            .is_err_and(|it| it.reason() == Reason::NotGranted)
    );
}

#[test]
fn a_namespace_has_no_more_sessions_than_its_quota() {
    let quotas = "[[quota]]\nnamespace = 'shop'\nsessions_max = 2\nbytes_max = 100\n[[quota]]\nnamespace = '*'\nsessions_max = 0";
    let (access, ungoverned) = (access(quotas), access(FILE));
    let shop = access.client("shop");
    assert!(shop.admit_session("shop", || (1, 99)).is_ok());
    let refused = shop.admit_session("shop", || (2, 9)).unwrap_err();
    assert_eq!((refused.reason(), refused.fact("limit")), (Reason::NamespaceFull, Some("2")));
    let refused = shop.admit_session("shop", || (1, 100)).unwrap_err();
    assert_eq!((refused.reason(), refused.fact("limit")), (Reason::NamespaceFull, Some("100")));
    assert!(shop.admit_session("cart-eu", || (0, 0)).is_err(), "the others may have none");
    assert!(
        access.caller(None).admit_session("shop", || (9, 9)).is_ok(),
        "the first node has judged the client"
    );
    assert!(ungoverned.client("shop").admit_session("shop", || (u64::MAX, 0)).is_ok());
}

#[test]
fn a_file_is_taken_whole_or_not_at_all() {
    for (text, told) in [
        ("[[grant]]\nclient = 'a'\nroles = ['read']", "grant 1: namespaces is"),
        ("[[grant]]\nclient = 'a'\nnamespaces = ['x']\nroles = []", "grant 1: roles is"),
        ("[[grant]]\nclient = 'A'\nnamespaces = ['x']\nroles = ['read']", "grant 1: client is"),
        ("[[grant]]\nclient = 'a'\nnamespaces = ['x*y']\nroles = ['read']", "grant 1: namespaces is"),
        ("[[grant]]\nclient = 'a'\nnamespaces = ['x']\nroles = ['root']", "line 4"),
        ("[[grants]]\nclient = 'a'", "line 1: unknown field"),
        ("[[limit]]\nclient = 'a'\ncalls_per_second_max = 0", "limit 1: calls_per_second_max"),
        ("[[limit]]\nclient = 'a'\nconnections_max = 0", "limit 1: connections_max"),
        ("[[limit]]\nclient = 'a'", "limit 1: calls_per_second_max"),
        ("[[quota]]\nnamespace = 'shop*'\nsessions_max = 1", "quota 1: namespace is"),
        ("[[quota]]\nnamespace = 'shop'", "quota 1: sessions_max is"),
        ("[[grant]\n", "line 1"),
    ] {
        let error = Grants::parse(text).err().map(|error| error.to_string()).unwrap_or_default();
        assert!(error.contains(told), "{text:?}: {error}");
    }
    let saved = format!("\u{feff}{}", FILE.replace('\n', "\r\n"));
    assert!(Grants::parse(&saved).unwrap().knows("shop"), "as Windows saves it");
    assert!(!Grants::parse("").unwrap().knows("shop"));
}

#[test]
fn entries_for_the_same_client_or_namespace_add_up() {
    let text = "[[limit]]\nclient = 'a'\nconnections_max = 2\n[[limit]]\nclient = 'a'\ncalls_per_second_max = 5\n\
                [[quota]]\nnamespace = 'x'\nbytes_max = '2GB'\n[[quota]]\nnamespace = 'x'\nsessions_max = 7";
    let grants = Grants::parse(text).unwrap();
    assert_eq!((grants.connections_max("a"), grants.calls_per_second_max("a")), (Some(2), Some(5)));
    let quota = grants.quota("x").unwrap();
    assert_eq!((quota.bytes_max, quota.sessions_max), (Some(2_000_000_000), Some(7)));
}
