//! Checks each kind of ending against each reader, in both regions after a network partition.
//!
//! Every cell has its own session, so that no reader benefits from a tombstone that another has written.

mod case;
mod readers;
mod region;

use futures::future::join_all;
use sojourn_client::directory_types::Policy;

use self::case::{Case, Ending};
use self::readers::{Reader, Readers, is_accepted};
use self::region::Region;
use crate::backup::BackupDir;
use crate::export::data_dir_with_same_key;
use crate::harness::{Cluster, FEW_PARTITIONS, eventually};
use crate::oidc_provider::TestProvider;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_reader_sees_every_ending() {
    check_table(29_700, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_concurrent_write_hides_an_ending_from_any_reader() {
    check_table(29_710, true).await;
}

async fn start_cluster(redis_port: u16, provider: &TestProvider) -> (Cluster, [Region; 2]) {
    let gateway = |ending: Ending| {
        format!(
            "[[http.gateway]]\nname = 'g{}'\nnamespace = '{}'\ncookie = 'id'\ncookie_format = 'plain'\n",
            ending as u8,
            ending.namespace()
        )
    };
    let config = tempfile::NamedTempFile::new().unwrap();
    let sso = provider.config_toml("sso", &Ending::ProviderLogout.namespace());
    std::fs::write(&config, sso + &Ending::ALL.map(gateway).concat() + FEW_PARTITIONS).unwrap();
    let http_port = redis_port + 5;
    let options = [
        "--redis-port",
        &redis_port.to_string(),
        "--api-port",
        &http_port.to_string(),
        "--extra-config",
        config.path().to_str().unwrap(),
    ];
    let cluster = Cluster::start_with_options(tempfile::tempdir().unwrap(), "eu,us", 1, &options);
    let eu = Region::connect(&cluster, "eu", redis_port, http_port).await;
    let us = Region::connect(&cluster, "us", redis_port + 1, http_port + 1).await;
    (cluster, [eu, us])
}

async fn check_table(first_port: u16, has_concurrent_write: bool) {
    let provider = TestProvider::start().await;
    let (cluster, regions) = start_cluster(first_port, &provider).await;
    let [eu, us] = &regions;
    let converge = || eventually("digests match", || async { cluster.digests_agree() });
    let set_policy = async |ending: Ending, policy| {
        eu.client.set_policy(&ending.namespace(), "", policy).await.unwrap();
    };
    set_policy(Ending::Eviction, Policy { sessions_max: Some(1), ..Policy::default() }).await;
    let all_readers = join_all(
        Ending::ALL.into_iter().flat_map(|ending| [us, eu].map(|region| Readers::start(ending, region))),
    )
    .await;
    let readers_of = |ending| all_readers.iter().filter(move |it| it.ending == ending);
    let mut cases = Vec::new();
    for ending in Ending::ALL {
        for reader in Reader::ALL {
            cases.push(Case::create(ending, reader, eu).await);
        }
    }
    let youngest = eu.client.create(&Ending::TightenedPolicy.namespace()).await.unwrap().id;
    converge().await;
    // A refresh would replace the ID.
    for case in cases.iter().filter(|it| it.reader != Reader::Refresh) {
        for readers in readers_of(case.ending) {
            assert!(readers.sees_live_session(case).await, "{:?} before {:?}", case.reader, case.ending);
        }
    }
    let backups = BackupDir::new(&cluster);
    let earlier_backup = backups.create_backup(&cluster);

    cluster.isolate("us");
    let tightened = Policy {
        absolute_timeout_ms: Some(1_000),
        idle_timeout_ms: Some(1_000),
        tighten_at_once: Some(true),
        ..Policy::default()
    };
    set_policy(Ending::TightenedPolicy, tightened).await;
    eu.client.end_namespace(&Ending::NamespaceLogout.namespace()).await.unwrap();
    for case in &mut cases {
        case.end(&regions, &provider).await;
        if has_concurrent_write {
            case.write_concurrently(us).await;
        }
    }
    eventually("the policy has ended all sessions", || async {
        eu.client.get(&Ending::TightenedPolicy.namespace(), &youngest).await.is_err()
    })
    .await;
    set_policy(Ending::TightenedPolicy, Policy::default()).await;
    cluster.heal();
    converge().await;

    let mut wrong_cells = Vec::new();
    for case in cases.iter().filter(|it| it.reader != Reader::Restore) {
        let is_live = case.ending == Ending::None;
        let cell = format!("{:?} after {:?}", case.reader, case.ending);
        // Refreshing a live session twice would be a reuse.
        let region_count = if is_live && case.reader == Reader::Refresh { 1 } else { 2 };
        for readers in readers_of(case.ending).take(region_count) {
            let is_right = || async { readers.sees_live_session(case).await == is_live };
            if case.reader.follows_feed() {
                eventually(&cell, is_right).await;
            } else if !is_right().await {
                wrong_cells.push(cell.clone());
            }
        }
    }
    let later_backup = backups.create_backup(&cluster);
    let replacement = Cluster::start_in(data_dir_with_same_key(&cluster), "eu", 1);
    for (target, paths) in
        [(&cluster, vec![&earlier_backup]), (&replacement, vec![&earlier_backup, &later_backup])]
    {
        for path in &paths {
            assert_eq!(backups.run_with_key_json(target, &["restore", path])["refused"], 0);
        }
        let client = target.client("eu").await;
        for case in cases.iter().filter(|it| it.reader == Reader::Restore) {
            if is_accepted(client.get(&case.namespace, &case.id).await) != (case.ending == Ending::None) {
                wrong_cells.push(format!("restoring {} backups after {:?}", paths.len(), case.ending));
            }
        }
    }
    assert!(wrong_cells.is_empty(), "{wrong_cells:#?}");
}
