//! Measures in rounds: each round measures every target once, so that drift affects them all alike.

use anyhow::{Context, Result};

use crate::arguments::{BenchArguments, Protocol, Shape, Target, Workload};
use crate::measurement::Measurement;
use crate::report::{Row, print_json, print_table};
use crate::{delivery, group, range, write};

pub async fn run(arguments: &BenchArguments) -> Result<()> {
    let mut rows = Vec::new();
    for shape in &arguments.shapes {
        let mut of_shape: Vec<Row> =
            arguments.targets.iter().map(|target| Row::new(&target.name, *shape)).collect();
        for _ in 0..arguments.rounds.max(1) {
            for (target, row) in arguments.targets.iter().zip(&mut of_shape) {
                let measurement = measure(target, *shape, arguments).await;
                let measurement = measurement.with_context(|| format!("measuring {}", target.name))?;
                if arguments.json {
                    print_json(&target.name, *shape, &measurement)?;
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
        (Protocol::Resp, Workload::Write) => write::measure(target, shape, arguments).await,
        (Protocol::Resp, Workload::Group) => group::measure(target, shape, arguments).await,
        (Protocol::Resp, Workload::Range) => range::measure(target, shape, arguments).await,
        (Protocol::Resp, Workload::Delivery) => delivery::measure(target, shape, arguments).await,
        #[cfg(feature = "jetstream")]
        (Protocol::JetStream, Workload::Write) => crate::jetstream::measure(target, shape, arguments).await,
        (Protocol::JetStream, _) => anyhow::bail!(
            "JetStream can be measured with writes only, and only if this program was built with the feature `jetstream`"
        ),
        #[cfg(feature = "rabbitmq")]
        (Protocol::RabbitMq, Workload::Write) => crate::rabbitmq::measure(target, shape, arguments).await,
        (Protocol::RabbitMq, _) => anyhow::bail!(
            "RabbitMQ can be measured with writes only, and only by `cargo xtask bench --against rabbitmq`"
        ),
    }
}
