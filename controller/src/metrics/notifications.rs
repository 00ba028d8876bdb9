//! Progress of the notifications that the leading controller sends.

use plimsoll_host::metrics::{Family, Rows, Sheet, Value, counter, gauge};

use crate::notify::{Deliveries, Delivery};

const RECEIVER: &[&str] = &["receiver"];

const FIRING: Family = gauge(
    "plimsoll_alert_receiver_firing",
    RECEIVER,
    "Alerts that a receiver of notifications takes for firing. Only the leading controller has receivers.",
);
const WAITING: Family =
    gauge("plimsoll_alert_waiting", RECEIVER, "Alerts whose present state a receiver has not taken yet.");
const OLDEST: Family = gauge(
    "plimsoll_alert_oldest_waiting_seconds",
    RECEIVER,
    "Longest time for which one of them has waited. It grows while the receiver does not answer.",
);
const SENT: Family = counter(
    "plimsoll_alert_notifications_sent",
    RECEIVER,
    "Notifications that a receiver has taken, with repetitions, since this controller leads.",
);
const FAILED: Family = counter(
    "plimsoll_alert_requests_failed",
    RECEIVER,
    "Requests to a receiver that failed, since this controller leads. Their alerts are sent again.",
);
const LEFT_OUT: Family =
    gauge("plimsoll_alert_left_out", &[], "Warnings that are not sent, because there are too many alerts.");

pub(super) fn write_deliveries(deliveries: &Deliveries, sheet: &mut Sheet<'_>) {
    let names: Vec<String> = deliveries.receivers.iter().map(Delivery::label).collect();
    let mut of_each = |family: &Family, value: fn(&Delivery) -> Value| {
        sheet.family(family, |rows: &mut Rows<'_>| {
            for (name, delivery) in names.iter().zip(&deliveries.receivers) {
                rows.add(&[name], value(delivery));
            }
        });
    };
    of_each(&FIRING, |delivery| delivery.firing.into());
    of_each(&WAITING, |delivery| delivery.waiting.into());
    of_each(&OLDEST, |delivery| delivery.waits_for.into());
    of_each(&SENT, |delivery| delivery.sent_total.into());
    of_each(&FAILED, |delivery| delivery.failed_total.into());
    sheet.one(&LEFT_OUT, deliveries.left_out);
}
