use sojourn_base::env::Environment;
use sojourn_base::transport::{Account, ClientBuffers};
use sojourn_service::access::{Access, Grants};

use super::*;

const GRANTS: &str = "[[grant]]\nclient = 'app'\nnamespaces = ['redis']\nroles = ['app']";

fn message(channel: &str, payload: &str) -> Message {
    Message {
        namespace: "redis".into(),
        channel: channel.to_owned().into(),
        payload: payload.to_owned().into(),
    }
}

fn subscribe(channels: &Channels, id: i64, subscriptions: &[(Kind, &str)]) -> (Option<Subscriber>, Account) {
    let access = Access::new(Some(Grants::parse(GRANTS).unwrap()), None, Environment::real().clock);
    let account = ClientBuffers::new(1 << 20).open_account(0);
    let mut subscriber = None;
    for (kind, name) in subscriptions {
        let create = || Subscriber::new(id, access.client("app"), account.clone());
        channels.subscribe(&mut subscriber, create, *kind, &(*name).to_owned().into()).unwrap();
    }
    (subscriber, account)
}

fn next(subscriber: &mut Option<Subscriber>) -> Option<Reply> {
    futures::FutureExt::now_or_never(subscriber.as_mut().unwrap().next()).flatten()
}

fn push(parts: &[&'static str]) -> Option<Reply> {
    Some(Reply::Push(parts.iter().map(|part| Reply::bulk(*part)).collect()))
}

#[test]
fn a_message_reaches_those_who_listen() {
    let channels = Channels::default();
    let (mut one, _) = subscribe(&channels, 1, &[(Kind::Channel, "news"); 2]);
    let (mut other, _) = subscribe(&channels, 2, &[(Kind::Pattern, "n*")]);
    assert_eq!(channels.publish(Message { namespace: "redis.1".into(), ..message("news", "secret") }), 0);
    assert_eq!(channels.publish(message("news", "hi")), 2);
    assert_eq!(channels.publish(message("old", "hi")), 0);
    assert_eq!(next(&mut one), push(&["message", "news", "hi"]));
    assert_eq!(next(&mut other), push(&["pmessage", "n*", "news", "hi"]));
    assert_eq!([channels.patterns("redis"), channels.patterns("redis.1")], [1, 0]);
    assert_eq!(channels.unsubscribe(&mut one, Kind::Channel, &[]).len(), 1);
    assert!(one.is_none());
    channels.leave(other);
    assert!(channels.are_silent());
}

#[test]
fn an_expiry_that_several_nodes_tell_is_told_once_and_a_later_one_again() {
    let channels = Channels::default();
    let (mut ears, _) = subscribe(&channels, 1, &[(Kind::Pattern, "*")]);
    let expired = message("__keyevent@0__:expired", "key");
    // Nodes of earlier releases send an empty namespace.
    let hear = |channel: &'static str| {
        let broadcast =
            Broadcast::Message { namespace: String::new(), channel: channel.into(), message: "key".into() };
        channels.hear(broadcast, &["redis".into(), "redis.1".into()]);
    };
    assert_eq!(channels.publish(expired.clone()), 1);
    hear("__keyevent@0__:expired");
    hear("__keyevent@1__:expired");
    assert_eq!(channels.publish(expired), 0);
    (0..=LOOKS_EXPIRED).for_each(|_| channels.look());
    hear("__keyevent@0__:expired");
    assert_eq!(std::iter::from_fn(|| next(&mut ears)).count(), 2);
    channels.leave(ears);
    channels.hear(Broadcast::Listening, &[]);
    assert!(!channels.are_silent(), "another node is to be told");
    (0..LOOKS_ELSEWHERE).for_each(|_| channels.look());
    assert!(channels.are_silent());
}

#[test]
fn a_subscriber_that_is_too_far_behind_is_disconnected() {
    for (payload_bytes, delivered) in [(1, 1_024), (100_000, 5)] {
        let channels = Channels::default();
        let (_subscriber, account) =
            subscribe(&channels, 1, &[(Kind::Channel, "news"), (Kind::Channel, "other")]);
        let news = message("news", &"x".repeat(payload_bytes));
        assert_eq!((0..2_000).map(|_| channels.publish(news.clone())).sum::<usize>(), delivered);
        assert!(account.evicted().is_cancelled());
    }
}

#[test]
fn only_the_subscriber_with_the_expensive_pattern_is_disconnected() {
    let channels = Channels::default();
    let (_expensive, account) =
        subscribe(&channels, 1, &[(Kind::Pattern, &format!("*{}b", "a".repeat(1_000)))]);
    let _cheap = subscribe(&channels, 2, &[(Kind::Pattern, "*a")]);
    assert_eq!(channels.publish(message(&"a".repeat(NAME_BYTES_MAX), "hi")), 1);
    assert!(account.evicted().is_cancelled());
}
