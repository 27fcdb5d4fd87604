//! `INFO`.

use std::fmt::Write as _;

use super::Args;
use super::arguments::name_of;
use super::server::REDIS_VERSION;
use crate::access::Role;
use crate::config::AfterDelete;
use crate::redis::client::Client;
use crate::redis::error::Answer;
use crate::redis::keyspace::RULES_BY_TAG;
use crate::redis::protocol::Reply;

impl Client {
    pub(super) async fn info(&self, sections: Args<'_>) -> Answer {
        if sections.iter().any(|section| name_of(section) == "LOGOUT_RULES") {
            return self.logout_rules().await.map(Reply::Text);
        }
        Ok(Reply::Text(format!(
            "# Server\r\nredis_version:{REDIS_VERSION}\r\nredis_mode:standalone\r\nserver_name:sojourn\r\n\
             # Persistence\r\nloading:0\r\n# Replication\r\nrole:master\r\nconnected_slaves:0\r\n"
        )))
    }

    /// How many keys of this database each logout rule covered when they were created.
    async fn logout_rules(&self) -> Answer<String> {
        let counted = self.shared.keys.count(&self.permit("info", Role::Read)?).await?;
        let [unrecorded, by_rule @ ..] = counted.keys_by_tag;
        let mut text = "# Logout_rules\r\n".to_owned();
        for (rule, keys) in RULES_BY_TAG.into_iter().zip(by_rule) {
            let rule = match rule {
                AfterDelete::Always => "always",
                AfterDelete::IfSeenAbsent => "if_seen_absent",
                AfterDelete::Never => "never",
            };
            let _ = write!(text, "keys_{rule}:{keys}\r\n");
        }
        let _ = write!(text, "keys_from_before_format_6:{unrecorded}\r\n");
        Ok(text)
    }
}
