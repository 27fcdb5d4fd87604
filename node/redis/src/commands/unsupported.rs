//! Recognizes the data commands and options that Sojourn lacks, so that they fail visibly.
//!
//! They get a separate error code, because phpredis turns `ERR` into a return value of `false`, which Laravel's
//! queue ignores. Many libraries catch every error, so the node also counts and logs them.

use super::arguments::escape_for_error_message;
use super::{Args, Command};
use crate::client::ClientContext;
use crate::error::{CommandResult, unsupported_error};
use crate::protocol::Reply;

/// The label of every name that is no Redis command, such as a module's command. Clients cannot create labels.
const OTHER_COMMANDS_LABEL: &str = "other";

/// The data commands of Redis that are missing from the command table.
const DATA_COMMANDS: &str = "\
    bitcount bitfield bitfield_ro bitop bitpos getbit setbit \
    blmove blmpop blpop brpop brpoplpush lindex linsert llen lmove lmpop lpop lpos lpush lpushx lrange lrem lset ltrim \
    rpop rpoplpush rpush rpushx \
    bzmpop bzpopmax bzpopmin zdiff zdiffstore zinter zintercard zinterstore zlexcount zmpop zpopmax zpopmin zrandmember \
    zrangebylex zrangestore zremrangebylex zrevrangebylex zunion zunionstore \
    copy dump migrate move object randomkey restore sort sort_ro swapdb \
    delex digest incrbyfloat lcs msetex substr \
    fcall fcall_ro function \
    geoadd geodist geohash geopos georadius georadius_ro georadiusbymember georadiusbymember_ro geosearch geosearchstore \
    hexpire hexpireat hexpiretime hgetdel hgetex hincrbyfloat hpersist hpexpire hpexpireat hpexpiretime hpttl \
    hrandfield hsetex httl \
    pfadd pfcount pfmerge \
    sdiff sdiffstore sinter sintercard sinterstore smove spop srandmember sunion sunionstore \
    xack xackdel xadd xautoclaim xclaim xdel xdelex xgroup xinfo xlen xpending xrange xread xreadgroup xrevrange xsetid \
    xtrim";

/// Commands that clients and monitoring tools send to discover or administer a server. They keep Redis's reply for an
/// unknown command, which clients match to select a fallback. Redisson does so for `WAIT` and `WAITAOF`.
const PROBE_COMMANDS: &str = "\
    acl asking bgrewriteaof bgsave cluster commandlog debug failover hotkeys lastsave latency lolwut memory module \
    monitor pfdebug pfselftest psync readonly readwrite replconf replicaof restore-asking save shutdown slaveof slowlog \
    sync wait waitaof";

fn find_in(names: &'static str, name: &[u8]) -> Option<&'static str> {
    names.split(' ').find(|known| name.eq_ignore_ascii_case(known.as_bytes()))
}

/// Returns the option that Sojourn lacks in a call of a supported command. `args` includes its name.
#[inline]
pub(crate) fn find_unsupported_option<'a>(
    command: Command,
    args: impl Iterator<Item = &'a [u8]>,
) -> Option<&'static str> {
    if command.name != "zrange" {
        return None;
    }
    args.skip(4).find_map(|option| find_in("BYLEX", option))
}

/// A call that needs a feature that Sojourn lacks.
pub(crate) struct UnsupportedCall {
    /// The command's name in metrics, logs and `INFO`.
    pub(crate) label: &'static str,
    pub(crate) error: Reply,
}

impl UnsupportedCall {
    /// `parsed` is the result of [`Command::parse`] for `args`. Returns `None` for a probe or a malformed call.
    pub(crate) fn find(parsed: &CommandResult<Command>, args: Args<'_>) -> Option<Self> {
        if let Ok(command) = parsed {
            let option = find_unsupported_option(*command, args.iter().copied())?;
            let error = unsupported_error(format_args!("{} with {option}", command.name_for_audit_log()));
            return Some(Self { label: command.name, error });
        }
        let name = *args.first()?;
        if Command::find_by_name(name).is_some() || find_in(PROBE_COMMANDS, name).is_some() {
            return None;
        }
        // Some libraries search the message for "unknown command" to fall back to an older command.
        let error = unsupported_error(format_args!(
            "unknown command '{}'; keep data other than sessions in Redis",
            escape_for_error_message(name)
        ));
        Some(Self { label: find_in(DATA_COMMANDS, name).unwrap_or(OTHER_COMMANDS_LABEL), error })
    }
}

impl ClientContext {
    /// Counts an unsupported call or a rejected key listing, and logs it each time the command's total doubles.
    pub(crate) fn report_unsupported(&self, command: &'static str) {
        let total = self.server_state.key_service.counters().redis().record_unsupported_command(command);
        if !total.is_power_of_two() {
            return;
        }
        let user = self.user_name();
        let database = self.selected_database;
        if matches!(command, "keys" | "scan") {
            sojourn_base::warn!(
                command,
                total,
                user,
                database,
                "rejected a Redis key listing, so a cache may not have been cleared; run `sojourn doctor`"
            );
        } else {
            sojourn_base::warn!(
                command,
                total,
                user,
                database,
                "rejected an unsupported Redis command; keep the library that sent it on Redis"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_is_in_one_list() {
        for name in DATA_COMMANDS.split(' ').chain(PROBE_COMMANDS.split(' ')) {
            assert!(!name.is_empty() && Command::find_by_name(name.as_bytes()).is_none(), "{name}");
        }
        assert_eq!(PROBE_COMMANDS.split(' ').find_map(|name| find_in(DATA_COMMANDS, name.as_bytes())), None);
    }
}
