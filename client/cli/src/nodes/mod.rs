//! Membership changes: draining, removing, replacing and reweighting nodes. Each command shows a plan, asks
//! for confirmation, tracks progress, and finally verifies that all data is fully replicated.
//!
//! Every step starts from the cluster's current state, so a command can be interrupted at any point and run
//! again.

mod consent;
mod follow;
mod plan;
mod proof;
mod survey;

use std::sync::atomic::{AtomicU64, Ordering};

use serde_json::json;
use sojourn_client::Client;
use sojourn_client::cluster_types::{Member, NodeAction, NodeChange, NodeState};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;

use self::consent::consent;
use self::follow::Follow;
use self::plan::Plan;
use self::proof::Proof;
use self::survey::Survey;
use crate::args::{ChangeFlags, DrainArgs, RemoveArgs, ReplaceArgs, ReweightArgs};
use crate::commands::members::state_name;

/// The state that the steps of one membership command share.
struct Work<'a> {
    client: &'a Client,
    output: &'a Output,
    flags: &'a ChangeFlags,
    /// The command line to suggest for resuming after an interruption.
    again: String,
    /// The membership epoch of this command's latest change. A layout from an earlier epoch does not reflect
    /// the change.
    epoch: AtomicU64,
}

/// Builds the request that applies `action` to a node or a region.
fn change(subject: &Subject, action: NodeAction) -> NodeChange {
    let mut change = NodeChange { action: action.into(), ..NodeChange::default() };
    match subject {
        Subject::Node(node) => {
            change.node.clone_from(&node.name);
            change.replica_id = node.replica_id;
        }
        Subject::Region(region) => change.region.clone_from(region),
    }
    change
}

/// The target of a membership change: one node, or all nodes of a region.
enum Subject {
    Node(Member),
    Region(String),
}

impl<'a> Work<'a> {
    fn new(client: &'a Client, output: &'a Output, flags: &'a ChangeFlags, again: String) -> Self {
        Self { client, output, flags, again, epoch: AtomicU64::default() }
    }

    async fn change_nodes(&self, change: &NodeChange) -> Result<(), CliError> {
        let made = self.client.change_nodes(change).await?;
        self.epoch.fetch_max(made.epoch, Ordering::Relaxed);
        Ok(())
    }

    /// Prints the plan and asks for confirmation. Returns `false` for a dry run, and an error if the user
    /// declines.
    async fn agree(&self, plan: &Plan, question: &str) -> Result<bool, CliError> {
        plan.show(self.output);
        if self.flags.dry_run {
            self.output.json(&json!({ "plan": plan.to_json(), "made": false }));
            return Ok(false);
        }
        consent(question, self.flags, self.output).await?;
        Ok(true)
    }

    /// Waits until rebalancing has finished, and then verifies the replicas and prints the result. `drained`
    /// lists the nodes whose data must have moved to other nodes.
    async fn prove(&self, plan: Option<&Plan>, left: &[Member]) -> Result<(), CliError> {
        Follow::new(self).until_settled(left).await?;
        let proof = Proof::seek(self, left).await?;
        proof.show(self.output);
        let plan = plan.map(Plan::to_json);
        self.output.json(&json!({ "plan": plan, "made": true, "proof": proof.to_json() }));
        proof.judge()
    }
}

/// Runs `sojourn node drain`, which moves all partitions off a node. With `--undo`, returns the node to
/// service.
pub(crate) async fn drain(client: &Client, args: &DrainArgs, output: &Output) -> Result<(), CliError> {
    let (name, flags) = (&args.name, &args.flags);
    let undo = if args.undo { " --undo" } else { "" };
    let work = Work::new(client, output, flags, format!("sojourn node drain {name}{undo}"));
    let survey = Survey::take(client).await?;
    let node = survey.node(name)?.clone();
    let (action, wanted, question) = match args.undo {
        true => (NodeAction::Return, NodeState::Active, format!("Return {name} to service?")),
        false => (NodeAction::Drain, NodeState::Draining, format!("Drain {name}?")),
    };
    if !args.undo && !survey.answers(&node) {
        return Err(CliError::Failed(format!(
            "cannot drain {name} because it is unreachable: start it, remove it with `sojourn node remove \
             {name}`, or run `sojourn node replace {name}` if its disk is lost"
        )));
    }
    let change = change(&Subject::Node(node.clone()), action);
    let plan = Plan::make(client, &survey, &change).await?;
    // If an earlier run already submitted the change, skip ahead to waiting for it.
    if node.state() == wanted && !flags.dry_run {
        output.note(format!("{name} is already {}", state_name(node.state)));
    } else {
        if !work.agree(&plan, &question).await? {
            return Ok(());
        }
        work.change_nodes(&change).await?;
    }
    let left = if args.undo { Vec::new() } else { vec![node] };
    work.prove(Some(&plan), &left).await?;
    if !args.undo {
        output.line(format!(
            "{name} is drained. Run `sojourn node remove {name}` to remove it permanently, or `sojourn node \
             drain {name} --undo` to return it to service."
        ));
    }
    Ok(())
}

/// Runs `sojourn node remove`, which permanently removes a node from the cluster.
pub(crate) async fn remove(client: &Client, args: &RemoveArgs, output: &Output) -> Result<(), CliError> {
    let (name, flags) = (&args.name, &args.flags);
    let work = Work::new(client, output, flags, format!("sojourn node remove {name}"));
    let survey = Survey::take(client).await?;
    let node = survey.newest(name)?.clone();
    if node.state() == NodeState::Removed {
        output.note(format!("{name} is already removed"));
        return work.prove(None, &[]).await;
    }
    take_out(&work, &survey, Subject::Node(node), args.accept_loss, &format!("Permanently remove {name}?"))
        .await
}

/// Runs `sojourn region remove`, which permanently removes all nodes of a region.
pub(crate) async fn remove_region(
    client: &Client,
    args: &RemoveArgs,
    output: &Output,
) -> Result<(), CliError> {
    let (name, flags) = (&args.name, &args.flags);
    let work = Work::new(client, output, flags, format!("sojourn region remove {name}"));
    let survey = Survey::take(client).await?;
    survey.check_region(name)?;
    if survey.of_region(name).is_empty() {
        output.note(format!("all nodes in region {name} are already removed"));
        return work.prove(None, &[]).await;
    }
    let question = format!("Permanently remove all nodes in region {name}?");
    take_out(&work, &survey, Subject::Region(name.clone()), args.accept_loss, &question).await
}

/// Drains the reachable nodes of `subject`, removes all of its nodes, and verifies the remaining replicas.
async fn take_out(
    work: &Work<'_>,
    survey: &Survey,
    subject: Subject,
    accept_loss: bool,
    question: &str,
) -> Result<(), CliError> {
    let nodes = match &subject {
        Subject::Node(node) => vec![node.clone()],
        Subject::Region(region) => survey.of_region(region),
    };
    let running: Vec<Member> = nodes.iter().filter(|node| survey.answers(node)).cloned().collect();
    let removal = NodeChange { accept_loss, ..change(&subject, NodeAction::Remove) };
    let plan = Plan::make(work.client, survey, &removal).await?;
    if plan.loses_partitions() && !accept_loss && !work.flags.dry_run {
        plan.show(work.output);
        return Err(CliError::Refused {
            reason: "LAST_REPLICA".to_owned(),
            message: "some partitions would lose their last replica: bring another replica back online, or \
                      add --accept-loss"
                .to_owned(),
        });
    }
    if !work.agree(&plan, question).await? {
        return Ok(());
    }
    // Drain first and wait for the handover, so that writes that only these nodes have are not lost.
    for node in &running {
        work.change_nodes(&change(&Subject::Node(node.clone()), NodeAction::Drain)).await?;
    }
    if !running.is_empty() {
        Follow::new(work).until_settled(&running).await?;
        Follow::new(work).until_handed_over(&running).await?;
    }
    work.change_nodes(&removal).await?;
    work.prove(Some(&plan), &[]).await?;
    for node in nodes.iter().filter(|node| !running.contains(node)) {
        work.output.line(format!(
            "Not verified: {} was unreachable, so it may have had writes that no other node received.",
            node.name
        ));
    }
    Ok(())
}

/// Runs `sojourn node replace`, which removes a node that has lost its disk and waits for a new node with the
/// same name.
pub(crate) async fn replace(client: &Client, args: &ReplaceArgs, output: &Output) -> Result<(), CliError> {
    let (name, flags) = (&args.name, &args.flags);
    let work = Work::new(client, output, flags, format!("sojourn node replace {name}"));
    let survey = Survey::take(client).await?;
    let node = survey.newest(name)?.clone();
    // An older member with the same name means that the newest one is already a replacement.
    let is_first = !survey.members.iter().any(|member| member.name == *name && *member != node);
    let mut plan = None;
    if node.state() != NodeState::Removed && survey.answers(&node) {
        if is_first {
            return Err(CliError::Failed(format!(
                "{name} is still running with its data, as replica {}. Stop it before you replace its disk, \
                 or remove it with `sojourn node remove {name}`",
                node.replica_id
            )));
        }
        output.note(format!("{name} has already been replaced and is now replica {}", node.replica_id));
    } else if node.state() != NodeState::Removed {
        let removal = NodeChange {
            accept_loss: args.accept_loss,
            ..change(&Subject::Node(node.clone()), NodeAction::Remove)
        };
        let made = Plan::make(client, &survey, &removal).await?;
        if !work
            .agree(&made, &format!("Permanently abandon the old disk of {name} and replace the node?"))
            .await?
        {
            return Ok(());
        }
        work.change_nodes(&removal).await?;
        plan = Some(made);
    }
    Follow::new(&work).until_joined(name).await?;
    work.prove(plan.as_ref(), &[]).await
}

/// Runs `sojourn node reweight`, which changes a node's share of the partitions.
pub(crate) async fn reweight(client: &Client, args: &ReweightArgs, output: &Output) -> Result<(), CliError> {
    let (name, flags) = (&args.name, &args.flags);
    let work = Work::new(client, output, flags, format!("sojourn node reweight {name} {}", args.weight));
    let survey = Survey::take(client).await?;
    let node = survey.node(name)?.clone();
    let change =
        NodeChange { weight: args.weight, ..change(&Subject::Node(node.clone()), NodeAction::Reweight) };
    let plan = Plan::make(client, &survey, &change).await?;
    let question = format!("Change the weight of {name} from {} to {}?", node.weight, args.weight);
    if node.weight == args.weight && !flags.dry_run {
        output.note(format!("{name} already has this weight"));
    } else {
        if !work.agree(&plan, &question).await? {
            return Ok(());
        }
        work.change_nodes(&change).await?;
    }
    work.prove(Some(&plan), &[]).await
}
