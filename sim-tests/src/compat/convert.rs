//! Defines released types, and converts between them and their successors.

use std::collections::{BTreeMap, BTreeSet};

use crate::internal::{plan, record};

pub(super) trait Released: Sized {
    type Successor;

    fn widen(&self) -> Self::Successor;

    /// Returns `None` for a variant that was not released. Collections omit such entries.
    fn narrow(successor: &Self::Successor) -> Option<Self>;
}

/// Narrows a value that has new variants only inside collections, or that came from a released one.
pub(super) fn narrow_whole<R: Released>(successor: &R::Successor) -> R {
    R::narrow(successor).unwrap_or_else(|| unreachable!("a new variant is outside a collection"))
}

/// Narrows a user's input, of which nothing may be omitted.
pub(super) fn narrow_exactly<R: Released<Successor: PartialEq>>(
    successor: &R::Successor,
) -> Result<R, &'static str> {
    R::narrow(successor)
        .filter(|it| it.widen() == *successor)
        .ok_or("this needs a newer feature; run it with sojourn-sim")
}

/// The successor is the type of the same name in the module `current`. Tuple fields have names only for this macro.
macro_rules! released {
    ($(#[$meta:meta])* struct $name:ident { $($field:ident: $type:ty,)* }) => {
        $(#[$meta])*
        #[allow(missing_docs, reason = "the successor documents the fields")]
        pub struct $name { $(pub $field: $type),* }

        impl Released for $name {
            type Successor = current::$name;

            fn widen(&self) -> current::$name {
                current::$name { $($field: Released::widen(&self.$field)),* }
            }

            fn narrow(successor: &current::$name) -> Option<Self> {
                Some(Self { $($field: Released::narrow(&successor.$field)?),* })
            }
        }
    };
    ($(#[$meta:meta])* enum $name:ident {
        $($variant:ident $({ $($field:ident: $type:ty),* })? $(($($item:ident: $item_type:ty),*))?,)*
    }) => {
        $(#[$meta])*
        #[allow(missing_docs, reason = "the successor documents the variants")]
        pub enum $name { $($variant $({ $($field: $type),* })? $(($($item_type),*))?),* }

        impl Released for $name {
            type Successor = current::$name;

            fn widen(&self) -> current::$name {
                match self {
                    $(Self::$variant $({ $($field),* })? $(($($item),*))? => current::$name::$variant
                        $({ $($field: Released::widen($field)),* })? $(($(Released::widen($item)),*))?,)*
                }
            }

            fn narrow(successor: &current::$name) -> Option<Self> {
                #[allow(unreachable_patterns, reason = "the successor may have no new variant yet")]
                match successor {
                    $(current::$name::$variant $({ $($field),* })? $(($($item),*))? => Some(Self::$variant
                        $({ $($field: Released::narrow($field)?),* })? $(($(Released::narrow($item)?),*))?),)*
                    _ => None,
                }
            }
        }
    };
}

macro_rules! serde_through_successor {
    ($($name:ident)*) => {$(
        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                self.widen().serialize(serializer)
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let successor = current::$name::deserialize(deserializer)?;
                $crate::compat::convert::narrow_exactly(&successor).map_err(serde::de::Error::custom)
            }
        }
    )*};
}

pub(super) use {released, serde_through_successor};

macro_rules! without_successor {
    ($($type:ty),*) => {$(
        impl Released for $type {
            type Successor = Self;

            fn widen(&self) -> Self {
                Clone::clone(self)
            }

            fn narrow(successor: &Self) -> Option<Self> {
                Some(Clone::clone(successor))
            }
        }
    )*};
}

without_successor! {
    &'static str, String, bool, i32, i64, plan::CausalTokenChoice, plan::Consistency, plan::Durability,
    plan::LatencyRange, plan::LoginRpc, plan::MinorityPolicy, plan::NetworkPartitionMode, plan::NodeId,
    plan::OidcClaim, plan::PlannedPolicy, plan::Privileges, plan::SessionId, plan::SessionIdChoice,
    plan::SimRegionConfig, plan::SimulationDetailLevel, record::DiskLoss, record::FeedEvent, record::NodeSample,
    record::NodeState, record::ObservedLogin, record::ObservedSessionState, record::RecordedSimulationPhase,
    record::RedisReply, record::RegionReplicationProgress, record::RequestCounts, record::SessionIdVersion,
    record::Violation, u128, u16, u32, u64, u8, usize
}

impl<T: Released> Released for Option<T> {
    type Successor = Option<T::Successor>;

    fn widen(&self) -> Self::Successor {
        self.as_ref().map(T::widen)
    }

    fn narrow(successor: &Self::Successor) -> Option<Self> {
        successor.as_ref().map_or(Some(None), |it| T::narrow(it).map(Some))
    }
}

impl<A: Released, B: Released> Released for (A, B) {
    type Successor = (A::Successor, B::Successor);

    fn widen(&self) -> Self::Successor {
        (self.0.widen(), self.1.widen())
    }

    fn narrow(successor: &Self::Successor) -> Option<Self> {
        A::narrow(&successor.0).zip(B::narrow(&successor.1))
    }
}

impl<T: Released> Released for Vec<T> {
    type Successor = Vec<T::Successor>;

    fn widen(&self) -> Self::Successor {
        self.iter().map(T::widen).collect()
    }

    fn narrow(successor: &Self::Successor) -> Option<Self> {
        Some(successor.iter().filter_map(T::narrow).collect())
    }
}

impl<T: Released<Successor: Ord> + Ord> Released for BTreeSet<T> {
    type Successor = BTreeSet<T::Successor>;

    fn widen(&self) -> Self::Successor {
        self.iter().map(T::widen).collect()
    }

    fn narrow(successor: &Self::Successor) -> Option<Self> {
        Some(successor.iter().filter_map(T::narrow).collect())
    }
}

impl<K: Released<Successor: Ord> + Ord, V: Copy> Released for BTreeMap<K, V> {
    type Successor = BTreeMap<K::Successor, V>;

    fn widen(&self) -> Self::Successor {
        self.iter().map(|(key, value)| (key.widen(), *value)).collect()
    }

    fn narrow(successor: &Self::Successor) -> Option<Self> {
        Some(successor.iter().filter_map(|(key, value)| Some((K::narrow(key)?, *value))).collect())
    }
}
