//! Commands that run scripts.

use bytes::Bytes;

use super::Command;
use super::arguments::{integer, name_of, text};
use crate::redis::error::{Answer, SYNTAX, error};
use crate::redis::protocol::Reply;
use crate::redis::script::{CALLS_MAX, Progress, Script, evaluate};

impl Command<'_> {
    pub(super) async fn of_scripts(&self) -> Answer {
        let scripts = &self.shared.scripts;
        match (self.name, self.parts) {
            ("EVAL", [script, count, rest @ ..]) => {
                scripts.keep(script);
                self.evaluate(script, count, rest).await
            }
            ("EVALSHA", [hash, count, rest @ ..]) => match scripts.get(hash) {
                Some(script) => self.evaluate(&script, count, rest).await,
                None => error("NOSCRIPT No matching script. Please use EVAL."),
            },
            ("SCRIPT", [action, rest @ ..]) => match (name_of(action).as_ref(), rest) {
                ("LOAD", [script]) => Ok(Reply::bulk(scripts.keep(script))),
                ("EXISTS", [_, ..]) => {
                    let are_there =
                        rest.iter().map(|hash| Reply::Integer(scripts.get(hash).is_some().into()));
                    Ok(Reply::Array(are_there.collect()))
                }
                ("FLUSH", _) => {
                    scripts.forget();
                    Ok(Reply::OK)
                }
                _ => error(format!("ERR unknown subcommand '{}' of SCRIPT", text(action))),
            },
            _ => self.wrong_count(),
        }
    }

    /// Runs a script. Other clients' commands may come between its own.
    async fn evaluate(&self, script: &Bytes, key_count: &[u8], rest: &[Bytes]) -> Answer {
        let Ok(key_count) = usize::try_from(integer(key_count)?) else {
            return error("ERR Number of keys can't be negative");
        };
        let Some((keys, arguments)) = rest.split_at_checked(key_count) else {
            return error("ERR Number of keys can't be greater than number of args");
        };
        let (script, mut replies) = (Script { text: script, keys, arguments }, Vec::new());
        loop {
            let parts = match evaluate(&script, &replies) {
                Progress::Done(Reply::Error(message)) => return Err(Reply::Error(message)),
                Progress::Done(reply) => return Ok(reply),
                Progress::Call(parts) => parts,
            };
            if replies.len() >= CALLS_MAX {
                return error(format!("ERR a script calls at most {CALLS_MAX} commands"));
            }
            let Some((name, rest)) = parts.split_first() else { return error(SYNTAX) };
            let called = Command { name: &name_of(name), parts: rest, ..*self };
            replies.push(called.of_data().await.unwrap_or_else(|refused| refused));
        }
    }
}
