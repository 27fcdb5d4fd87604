use std::collections::BTreeSet;
use std::time::Duration;

use prost::Message;
use sojourn_proto::FILE_DESCRIPTOR_SET;

use super::*;

const GRANTS_FILE: &str = r#"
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

pub(crate) struct FrozenClock;

impl Clock for FrozenClock {
    fn monotonic(&self) -> Duration {
        Duration::from_secs(7)
    }

    fn wall_ms(&self) -> u64 {
        7_000
    }
}

fn access_with_grants(text: &str) -> Arc<AccessControl> {
    AccessControl::new(Some(Grants::parse(text).unwrap()), None, Arc::new(FrozenClock))
}

#[test]
fn allows_only_granted_roles_and_namespaces() {
    let access = access_with_grants(GRANTS_FILE);
    let is_allowed = |client: &str, role, namespace| {
        access.caller_for_client(client).check_role_and_rate_limit("Get", role, namespace).is_ok()
    };
    assert!(is_allowed("shop", Role::App, "shop") && is_allowed("shop", Role::Read, "cart-eu"));
    assert!(!is_allowed("shop", Role::Admin, "shop") && !is_allowed("shop", Role::App, "bank"));
    assert!(!is_allowed("ops", Role::Read, "shop") && !is_allowed("stranger", Role::Read, "shop"));
    assert!(
        access.caller_for_client("shop").can_see_namespace("cart-")
            && !access.caller_for_client("shop").can_see_namespace("bank")
    );
    assert!(
        access.caller(None).check_role_and_rate_limit("Get", Role::Admin, "bank").is_ok(),
        "an in-process caller must be admitted"
    );
    let denial =
        access.caller_for_client("shop").check_role_and_rate_limit("Get", Role::Export, "shop").unwrap_err();
    assert_eq!((denial.reason(), denial.metadata_value("role")), (Reason::NotGranted, Some("export")));
}

#[test]
fn cluster_methods_require_operate_role_and_unknown_clients_are_denied() {
    let access = access_with_grants(GRANTS_FILE);
    let client = |name: &str| PeerIdentity::Client { name: name.to_owned() };
    let is_allowed = |name, method| access.check_method_access(&client(name), method).is_ok();
    for (path, _) in METHOD_ROLES {
        assert!(!is_allowed("stranger", path), "{path}");
        assert_eq!(is_allowed("shop", path), role_for_method(path) != Some(Role::Operate), "{path}");
    }
    assert!(is_allowed("ops", "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"));
    assert!(!is_allowed("shop", "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"));
    let node = PeerIdentity::Node { name: "eu-1".into(), region: "eu".into() };
    assert!(access.check_method_access(&node, METHOD_ROLES[0].0).is_ok());
}

#[test]
fn every_client_method_is_in_role_table() {
    let files = prost_types::FileDescriptorSet::decode(FILE_DESCRIPTOR_SET).unwrap();
    let mut paths = BTreeSet::new();
    for file in files.file {
        for service in &file.service {
            let path = |method: &str| format!("/{}.{}/{method}", file.package(), service.name());
            paths.extend(service.method.iter().map(|method| path(method.name())));
        }
    }
    let is_internal =
        |path: &String| path.starts_with("/sojourn.replication.") || path.starts_with("/sojourn.membership.");
    let known: BTreeSet<String> = METHOD_ROLES.iter().map(|(path, _)| (*path).to_owned()).collect();
    let missing: Vec<_> = paths.difference(&known).filter(|path| !is_internal(path)).collect();
    assert!(missing.is_empty() && paths.len() > 30, "{missing:?}");
}

#[test]
fn request_without_identity_is_denied_once_grants_are_loaded() {
    let access = AccessControl::new(None, None, Arc::new(FrozenClock));
    let earlier = access.anonymous_caller().unwrap();
    assert!(earlier.has_role(Role::Read, "shop"));
    access.replace_grants(Grants::parse(GRANTS_FILE).unwrap());
    assert!(!earlier.has_role(Role::Read, "shop"));
    assert!(access.anonymous_caller().is_err_and(|failure| failure.reason() == Reason::NotGranted));
    assert!(access.internal_caller().has_role(Role::Admin, "shop"));
}

#[test]
fn rate_limited_client_gets_retry_delay() {
    let access = access_with_grants(GRANTS_FILE);
    let first = access.caller_for_client("shop");
    let second = access.caller_for_client("shop");
    assert!(
        first.check_role_and_rate_limit("Get", Role::Read, "shop").is_ok()
            && second.check_role_and_rate_limit("Get", Role::Read, "shop").is_ok()
    );
    assert!(first.check_role_and_rate_limit("Get", Role::Read, "shop").is_ok());
    let rejection = second.check_role_and_rate_limit("Get", Role::Read, "shop").unwrap_err();
    assert_eq!(rejection.reason(), Reason::TooManyCalls);
    assert_eq!(rejection.into_error().retry_after_ms, 334);
    assert!(
        access
            .caller_for_client("ops")
            .check_role_and_rate_limit("Get", Role::Read, "shop")
            .is_err_and(|it| it.reason() == Reason::NotGranted)
    );
}

#[test]
fn enforces_namespace_quota() {
    let quotas = "[[quota]]\nnamespace = 'shop'\nsessions_max = 2\nbytes_max = 100\n[[quota]]\nnamespace = '*'\nsessions_max = 0";
    let access = access_with_grants(quotas);
    let without_quotas = access_with_grants(GRANTS_FILE);
    let shop = access.caller_for_client("shop");
    assert!(shop.check_session_quota("shop", || (1, 99)).is_ok());
    let rejection = shop.check_session_quota("shop", || (2, 9)).unwrap_err();
    assert_eq!((rejection.reason(), rejection.metadata_value("limit")), (Reason::NamespaceFull, Some("2")));
    let rejection = shop.check_session_quota("shop", || (1, 100)).unwrap_err();
    assert_eq!((rejection.reason(), rejection.metadata_value("limit")), (Reason::NamespaceFull, Some("100")));
    assert!(
        shop.check_session_quota("cart-eu", || (0, 0)).is_err(),
        "the other namespaces must have a quota of zero"
    );
    assert!(
        access.caller(None).check_session_quota("shop", || (9, 9)).is_ok(),
        "a forwarded request must not be checked again"
    );
    assert!(without_quotas.caller_for_client("shop").check_session_quota("shop", || (u64::MAX, 0)).is_ok());
}

#[test]
fn rejects_grants_file_with_any_invalid_entry() {
    for (text, expected) in [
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
        assert!(error.contains(expected), "{text:?}: {error}");
    }
    let windows_text = format!("\u{feff}{}", GRANTS_FILE.replace('\n', "\r\n"));
    assert!(
        Grants::parse(&windows_text).unwrap().has_any_grant("shop"),
        "a file saved on Windows must parse"
    );
    assert!(!Grants::parse("").unwrap().has_any_grant("shop"));
}

#[test]
fn merges_entries_for_same_client_or_namespace() {
    let text = "[[limit]]\nclient = 'a'\nconnections_max = 2\n[[limit]]\nclient = 'a'\ncalls_per_second_max = 5\n\
                [[quota]]\nnamespace = 'x'\nbytes_max = '2GB'\n[[quota]]\nnamespace = 'x'\nsessions_max = 7";
    let grants = Grants::parse(text).unwrap();
    assert_eq!((grants.connections_max("a"), grants.calls_per_second_max("a")), (Some(2), Some(5)));
    let quota = grants.quota("x").unwrap();
    assert_eq!((quota.bytes_max, quota.sessions_max), (Some(2_000_000_000), Some(7)));
}
