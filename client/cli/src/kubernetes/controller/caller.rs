//! Decides which pod a token belongs to. This module is pure.

use serde_json::Value as Json;

use crate::args::{ControllerArgs, ForwarderPod};
use crate::kubernetes::removal::PodName;

const POD_NAME_CLAIM: &str = "authentication.kubernetes.io/pod-name";

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Caller<'a> {
    Node(String),
    Forwarder(&'a ForwarderPod),
}

impl<'a> Caller<'a> {
    /// `user` is the Kubernetes API's description of the token. Returns `None` for anybody but this installation's pods.
    pub(super) fn identify(user: &Json, namespace: &str, args: &'a ControllerArgs) -> Option<Self> {
        let account =
            user["username"].as_str()?.strip_prefix(&format!("system:serviceaccount:{namespace}:"))?;
        let pod = user["extra"][POD_NAME_CLAIM][0].as_str()?;
        if account == args.name
            && PodName::parse(pod)?.stateful_set == format!("{}-{}", args.name, args.region)
        {
            return Some(Self::Node(pod.to_owned()));
        }
        args.forwarders.iter().find(|forwarder| forwarder.pod == pod).map(Self::Forwarder)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn identifies_only_the_pods_of_this_installation() {
        let args = ControllerArgs {
            name: "s".to_owned(),
            region: "eu".to_owned(),
            listen: "0.0.0.0:7443".parse().unwrap(),
            tls: "/tls".into(),
            certificates: "/certificates".into(),
            forwarders: vec!["s-forward-a-0=forward.eu.a:shop".parse().unwrap()],
        };
        let identify = |account: &str, pods: &[&str]| {
            let username = format!("system:serviceaccount:{account}");
            Caller::identify(
                &json!({ "username": username, "extra": { POD_NAME_CLAIM: pods } }),
                "prod",
                &args,
            )
        };
        assert_eq!(identify("prod:s", &["s-eu-1"]), Some(Caller::Node("s-eu-1".to_owned())));
        assert_eq!(
            identify("prod:default", &["s-forward-a-0"]),
            Some(Caller::Forwarder(&args.forwarders[0]))
        );
        assert_eq!(identify("prod:s", &[]), None);
        assert_eq!(identify("prod:s", &["s-us-1"]), None);
        assert_eq!(identify("prod:default", &["s-eu-1"]), None);
        assert_eq!(identify("production:s", &["s-eu-1"]), None);
        assert_eq!(identify("test:default", &["s-forward-a-0"]), None);
    }
}
