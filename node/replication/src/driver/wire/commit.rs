//! Converts between commit messages and protobuf frames.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use sojourn_model::session::{Key, Partition};
use sojourn_proto::replication::v1 as pb;
use sojourn_proto::replication::v1::commit_message::Body as Kind;

use super::ids::{FrameError, decode_id, decode_nodes, decode_partition};
use crate::commit::{Body, Decision, Holdings, INTENT_BYTES_MAX, Intent, Message, StagedWrite};
use crate::in_sync::InSyncSet;

pub(in crate::driver) fn encode(Message { set, body }: &Message) -> pb::CommitMessage {
    let body = match body {
        Body::Stage(intent) => Kind::Stage(encode_intent(intent)),
        Body::Staged(id) => Kind::Staged(*id),
        Body::Apply(id) => Kind::Apply(*id),
        Body::Applied(id, partitions) => {
            let partitions = partitions.iter().map(|partition| partition.0.into()).collect();
            Kind::Applied(pb::AppliedIntent { id: *id, partitions })
        }
        Body::Retire(id) => Kind::Retire(*id),
        Body::Holdings(Holdings { settled, was_minority, is_majority, intents }) => {
            let ids = |wanted| intents.iter().filter(|(_, it)| **it == wanted).map(|(id, _)| *id).collect();
            Kind::Holdings(pb::Holdings {
                settled: Some(encode_set(settled)),
                was_minority: *was_minority,
                is_majority: *is_majority,
                staged: ids(Decision::Unknown),
                pending: ids(Decision::Pending),
                committed: ids(Decision::Committed),
            })
        }
        Body::Kept(intent) => Kind::Kept(encode_intent(intent)),
        Body::Settled => Kind::Settled(pb::Settled {}),
    };
    pb::CommitMessage { set: Some(encode_set(set)), body: Some(body) }
}

pub(in crate::driver) fn decode(message: pb::CommitMessage) -> Result<Message, FrameError> {
    let body = match message.body.ok_or(FrameError)? {
        Kind::Stage(intent) => Body::Stage(decode_intent(intent)?),
        Kind::Staged(id) => Body::Staged(id),
        Kind::Apply(id) => Body::Apply(id),
        Kind::Applied(pb::AppliedIntent { id, partitions }) => Body::Applied(
            id,
            partitions.into_iter().map(|it| decode_partition(it.into())).collect::<Result<_, _>>()?,
        ),
        Kind::Retire(id) => Body::Retire(id),
        Kind::Holdings(pb::Holdings { settled, was_minority, is_majority, staged, pending, committed }) => {
            let groups =
                [(staged, Decision::Unknown), (pending, Decision::Pending), (committed, Decision::Committed)];
            let intents =
                groups.into_iter().flat_map(|(ids, decision)| ids.into_iter().map(move |id| (id, decision)));
            let settled = decode_set(settled.ok_or(FrameError)?)?;
            Body::Holdings(Holdings { settled, was_minority, is_majority, intents: intents.collect() })
        }
        Kind::Kept(intent) => Body::Kept(decode_intent(intent)?),
        Kind::Settled(_) => Body::Settled,
    };
    Ok(Message { set: decode_set(message.set.ok_or(FrameError)?)?, body })
}

pub(in crate::driver) fn encode_set(set: &InSyncSet) -> pb::InSyncSet {
    let members = set.members.iter().map(|id| id.0.into()).collect();
    pb::InSyncSet { number: set.number, members, is_forced: set.is_forced }
}

pub(in crate::driver) fn decode_set(set: pb::InSyncSet) -> Result<InSyncSet, FrameError> {
    Ok(InSyncSet { number: set.number, members: decode_nodes(set.members)?, is_forced: set.is_forced })
}

pub(in crate::driver) fn encode_intent(intent: &Intent) -> pb::Intent {
    let encode_key = |key: &Key| Bytes::copy_from_slice(&key.0);
    let encode_write = |write: &StagedWrite| pb::StagedWrite {
        key: encode_key(&write.key),
        partition: write.partition.0.into(),
        owner: write.owner.0.into(),
        entry: write.entry.clone(),
    };
    pb::Intent {
        id: intent.id,
        writes: intent.writes.iter().map(encode_write).collect(),
        read_keys: intent.read_keys.iter().map(encode_key).collect(),
        needs_sync: intent.needs_sync,
        needs_confirmations: intent.needs_confirmations,
    }
}

pub(in crate::driver) fn decode_intent(intent: pb::Intent) -> Result<Arc<Intent>, FrameError> {
    let decode_key = |key: &Bytes| key.as_ref().try_into().map(Key).map_err(|_| FrameError);
    let decode_write = |write: pb::StagedWrite| {
        let partition: Partition = decode_partition(write.partition.into())?;
        Ok(StagedWrite {
            key: decode_key(&write.key)?,
            partition,
            owner: decode_id(write.owner)?,
            entry: write.entry,
        })
    };
    Ok(Arc::new(Intent {
        id: intent.id,
        writes: intent.writes.into_iter().map(decode_write).collect::<Result<_, _>>()?,
        read_keys: intent.read_keys.iter().map(decode_key).collect::<Result<_, _>>()?,
        needs_sync: intent.needs_sync,
        needs_confirmations: intent.needs_confirmations,
    }))
}

/// Joins the parts of a large message.
#[derive(Default)]
pub(in crate::driver) struct PartialMessage(BytesMut);

impl PartialMessage {
    pub(in crate::driver) fn push(&mut self, part: &pb::CommitPart) -> Result<Option<Message>, FrameError> {
        // The rest is for the keys and the framing.
        if self.0.len() + part.data.len() > INTENT_BYTES_MAX + (16 << 20) {
            return Err(FrameError);
        }
        self.0.extend_from_slice(&part.data);
        if !part.is_last {
            return Ok(None);
        }
        decode(pb::CommitMessage::decode(std::mem::take(&mut self.0).freeze()).map_err(|_| FrameError)?)
            .map(Some)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use sojourn_model::session::ReplicaId;

    use super::*;

    fn messages() -> Vec<Message> {
        let set = InSyncSet { number: 7, members: [ReplicaId(1), ReplicaId(300)].into(), is_forced: true };
        let write = StagedWrite {
            key: Key([3; 16]),
            partition: Partition(9),
            owner: ReplicaId(300),
            entry: "x".into(),
        };
        let intent = Arc::new(Intent {
            id: u64::MAX,
            writes: vec![write],
            read_keys: vec![Key([4; 16])],
            needs_sync: true,
            needs_confirmations: false,
        });
        let intents = [(1, Decision::Unknown), (2, Decision::Pending), (3, Decision::Committed)].into();
        let bodies = [
            Body::Stage(intent.clone()),
            Body::Staged(1),
            Body::Apply(2),
            Body::Applied(3, [Partition(9)].into()),
            Body::Retire(4),
            Body::Holdings(Holdings {
                settled: InSyncSet::default(),
                was_minority: true,
                is_majority: true,
                intents,
            }),
            Body::Kept(intent),
            Body::Settled,
        ];
        bodies.into_iter().map(|body| Message { set: set.clone(), body }).collect()
    }

    #[test]
    fn every_message_round_trips_in_parts() {
        let mut partial = PartialMessage::default();
        for message in messages() {
            let mut first = Bytes::from(encode(&message).encode_to_vec());
            let last = pb::CommitPart { data: first.split_off(5), is_last: true };
            assert_eq!(partial.push(&pb::CommitPart { data: first, is_last: false }), Ok(None));
            assert_eq!(partial.push(&last), Ok(Some(message)));
        }
    }

    proptest! {
        #[test]
        fn fuzz_decoded_message_round_trips(index in 0..8usize, at: prop::sample::Index, byte: u8) {
            let mut data = encode(&messages()[index]).encode_to_vec();
            *at.get_mut(&mut data) = byte;
            if let Ok(Some(message)) = PartialMessage::default().push(&pb::CommitPart { data: data.into(), is_last: true }) {
                prop_assert_eq!(decode(encode(&message)), Ok(message));
            }
        }
    }
}
