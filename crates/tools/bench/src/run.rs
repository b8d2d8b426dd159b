//! Measures in rounds: each round measures every target once, so that drift affects them all alike.

use std::pin::Pin;

use anyhow::{Context, Result};
use rivermark_output::say_err;

use crate::arguments::{BenchArguments, Protocol, Shape, Target};
use crate::many_streams::Operation;
use crate::measurement::Measurement;
use crate::report::{Row, print_json, print_table};
use crate::request_reply::Acks;
use crate::workers::Finish;
use crate::workload::Workload;
use crate::{
    chat, delivery, group, list_queue, many_streams, prepare, range, replay, request_reply, script_queue,
    workers, write,
};

pub fn run(arguments: &BenchArguments) -> Pin<Box<dyn Future<Output = Result<()>> + '_>> {
    // An async function is compiled in the crate that polls it, and the command line is not optimised.
    Box::pin(measure_all(arguments))
}

async fn measure_all(arguments: &BenchArguments) -> Result<()> {
    let is_paced = matches!(
        arguments.workload,
        Workload::Write | Workload::Large | Workload::Range | Workload::Delivery
    );
    if arguments.rate.is_some() && !is_paced {
        say_err!("warning: --rate is ignored: only write, large, range and delivery take it");
    }
    let mut rows = Vec::new();
    for shape in &arguments.shapes() {
        let mut of_shape: Vec<Row> =
            arguments.targets.iter().map(|target| Row::new(&target.name, *shape)).collect();
        for _ in 0..arguments.rounds.max(1) {
            for (target, row) in arguments.targets.iter().zip(&mut of_shape) {
                let measurement = measure(target, *shape, arguments).await;
                let measurement = measurement.with_context(|| format!("measuring {}", target.name))?;
                if arguments.json {
                    print_json(&target.name, arguments.workload, *shape, &measurement)?;
                }
                row.add(measurement)?;
            }
        }
        rows.extend(of_shape);
    }
    if !arguments.json {
        print_table(&rows, arguments);
    }
    Ok(())
}

async fn measure(target: &Target, shape: Shape, arguments: &BenchArguments) -> Result<Measurement> {
    match (target.protocol, arguments.workload) {
        (Protocol::Resp, _) => measure_resp(target, shape, arguments).await,
        #[cfg(feature = "jetstream")]
        (Protocol::JetStream, Workload::Write) => crate::jetstream::measure(target, shape, arguments).await,
        (Protocol::JetStream, _) => anyhow::bail!(
            "JetStream can be measured with writes only, and only if this program was built with the feature `jetstream`"
        ),
    }
}

async fn measure_resp(target: &Target, shape: Shape, arguments: &BenchArguments) -> Result<Measurement> {
    let on_many_streams = |operation| many_streams::measure(target, shape, arguments, operation);
    match arguments.workload {
        Workload::Write | Workload::Large => write::measure(target, shape, arguments).await,
        Workload::Group => group::measure(target, shape, arguments).await,
        Workload::Range => range::measure(target, shape, arguments).await,
        Workload::Delivery => delivery::measure(target, shape, arguments).await,
        Workload::Activity => on_many_streams(Operation::activity(arguments)).await,
        Workload::Feed => on_many_streams(Operation::feed()).await,
        Workload::Expiring => on_many_streams(Operation::expiring(arguments)).await,
        Workload::Mixed => on_many_streams(Operation::mixed(arguments)).await,
        Workload::Transactions => on_many_streams(Operation::transaction(arguments)).await,
        Workload::AckAndRead => workers::measure(target, shape, arguments, Finish::WithNextRead).await,
        Workload::Workers => workers::measure(target, shape, arguments, Finish::Acknowledge).await,
        Workload::Stages => workers::measure(target, shape, arguments, Finish::PassOn).await,
        Workload::RequestReply => request_reply::measure(target, shape, arguments, Acks::None).await,
        Workload::RequestReplyAck => request_reply::measure(target, shape, arguments, Acks::Sent).await,
        Workload::ListQueue => list_queue::measure(target, shape, arguments).await,
        Workload::ScriptQueue => script_queue::measure(target, shape, arguments).await,
        Workload::RateLimiter => on_many_streams(Operation::rate_limiter(target).await?).await,
        Workload::Get => {
            prepare::set_strings(target, arguments).await?;
            on_many_streams(Operation::get()).await
        }
        Workload::Chat => chat::measure(target, shape, arguments).await,
        Workload::Replay => replay::measure(target, shape, arguments).await,
    }
}
