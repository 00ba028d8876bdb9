//! Passes the actions of clients on to the controllers.

use std::time::Duration;

use plimsoll_proto::v1::NoteActionsRequest;
use plimsoll_proto::v1::admin_client::AdminClient;

use super::controllers::{ALL, Controllers};
use crate::runtime::NodeHandle;

const CALL_MAX: Duration = Duration::from_secs(10);
/// Pause after each report, so that a busy client does not keep the controllers busy.
const PAUSE: Duration = Duration::from_millis(250);
const TROUBLE: &str = "can't report the actions of clients";

/// Never returns. If an answer is lost, the events of a report may appear twice.
pub(crate) async fn report_actions(node: NodeHandle, controllers: Controllers) {
    let clock = &controllers.host().clock;
    loop {
        let mut events = node.actions().take().await;
        events.iter_mut().for_each(|event| event.spu_id = node.identity().0.0);
        let ask = |channel| {
            let request = NoteActionsRequest { events: events.clone() };
            async { AdminClient::new(channel).note_actions(request).await }
        };
        while let Err(error) = controllers.call_on(CALL_MAX, ask).await {
            controllers.trouble(ALL, TROUBLE, &error.to_string());
            clock.sleep(4 * PAUSE).await;
        }
        controllers.works_again(ALL, TROUBLE);
        clock.sleep(PAUSE).await;
    }
}
