//! A worker of a queue. Start the program several times: the workers share the records, also those of one partition.
//!
//! ```sh
//! plimsoll cluster start --local
//! plimsoll topic create mails --on-pressure trim
//! cargo run -p plimsoll-client --example worker -- mailers mails 127.0.0.1:7001
//! ```

use std::error::Error;
use std::time::Duration;

use plimsoll_client::{Client, Job, Verdict};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let [group, topic, controller] = ["mailers", "mails", "127.0.0.1:7001"]
        .map(|default| arguments.next().unwrap_or_else(|| default.to_owned()));
    run(vec![controller], &group, &topic, usize::MAX).await
}

/// Works until at least `count` records are done.
pub(crate) async fn run(
    controllers: Vec<String>,
    group: &str,
    topic: &str,
    count: usize,
) -> Result<(), Box<dyn Error>> {
    let group = Client::builder().controllers(controllers).build().await?.group(group);
    // Otherwise a new group begins at the end.
    group.configure(&[("share.auto.offset.reset", Some("earliest"))], false).await?;
    let (worker, mut done) = (group.worker([topic]).await?, 0);
    while done < count {
        let jobs = worker.take(10, Duration::from_secs(30)).await?;
        let (good, bad): (Vec<_>, Vec<_>) = jobs.into_iter().partition(send_mail);
        for (jobs, verdict) in [(good, Verdict::Accept), (bad, Verdict::Reject)] {
            match worker.settle(&jobs, verdict).await {
                Ok(()) => done += jobs.len(),
                Err(error) => eprintln!("{} records may come again: {error}", jobs.len()),
            }
        }
    }
    worker.close().await;
    Ok(())
}

fn send_mail(job: &Job) -> bool {
    println!("offset {}, delivery {}: {:?}", job.record.offset, job.deliveries, job.record.value);
    job.record.value.is_some()
}
