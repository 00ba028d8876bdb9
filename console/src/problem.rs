//! The reason why a page can't be shown, or a change was not made.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use maud::{Markup, html};
use plimsoll_advice::PlanError;
use plimsoll_client::{
    AdminError, ConsumeError, GroupError, NodeError, ProduceError, Reason, TransactionError,
};
use plimsoll_proto::reasons::{Help, meaning};

use crate::layout::{self, Frame, Page, Section};
use crate::text::prose;

#[derive(Clone, Debug)]
pub(crate) struct Problem {
    pub(crate) status: StatusCode,
    text: String,
}

impl Problem {
    pub(crate) fn wrong(text: impl Into<String>) -> Self {
        Self { status: StatusCode::BAD_REQUEST, text: text.into() }
    }

    pub(crate) fn forbidden(text: impl Into<String>) -> Self {
        Self { status: StatusCode::FORBIDDEN, text: text.into() }
    }

    pub(crate) fn not_found(text: impl Into<String>) -> Self {
        Self { status: StatusCode::NOT_FOUND, text: text.into() }
    }

    /// Stands for the answer with which the router or a parser has rejected a request.
    pub(crate) fn rejected(status: StatusCode) -> Self {
        let text = match status {
            StatusCode::PAYLOAD_TOO_LARGE => {
                "This form is too large for the console. Send large records with `plimsoll produce`."
            }
            _ => "This address or form is not valid. Go back, and follow a link of the console.",
        };
        Self { status, text: text.to_owned() }
    }

    /// A problem that may pass.
    pub(crate) fn unavailable(text: impl Into<String>) -> Self {
        Self { status: StatusCode::SERVICE_UNAVAILABLE, text: text.into() }
    }

    /// The same words whether the topic exists or not, so that they give no name away.
    pub(crate) fn no_topic() -> Self {
        Self::not_found("This topic does not exist, or you may not see it.")
    }

    pub(crate) fn out_of_date() -> Self {
        Self::forbidden("This form is out of date, so the console did not act on it. Go back and reload it.")
    }

    /// `subject` begins a sentence.
    pub(crate) fn overtaken(subject: &str) -> Self {
        Self::wrong(format!(
            "{subject} has changed since the dry run, so the console did nothing. Go back for a new dry run."
        ))
    }

    fn of(error: &dyn std::fmt::Display, reason: Option<Reason>) -> Self {
        let remedy = reason.map_or("", |reason| meaning(reason).remedy);
        let text = format!("{error}\n{remedy}");
        match reason {
            Some(Reason::PermissionDenied | Reason::NotLoggedIn) => Self::forbidden(text),
            Some(Reason::UnknownTopic | Reason::UnknownPartition | Reason::UnknownGroup) => {
                Self::not_found(text)
            }
            Some(reason) if meaning(reason).help == Help::Correction => Self::wrong(text),
            _ => Self::unavailable(text),
        }
    }

    pub(crate) fn may_pass(&self) -> bool {
        self.status == StatusCode::SERVICE_UNAVAILABLE
    }

    /// The problem as a part of a page.
    pub(crate) fn notice(&self) -> Markup {
        html! { p.notice.bad.problem role="alert" { (prose(self.text.trim_end())) } }
    }

    /// The problem as a whole page.
    pub(crate) fn page(&self) -> Page {
        let title = match self.status {
            StatusCode::FORBIDDEN => "Not allowed",
            StatusCode::NOT_FOUND => "Not found",
            StatusCode::SERVICE_UNAVAILABLE => "Not possible now",
            _ => "Not possible",
        };
        let body = html! { h1 { (title) } (self.notice()) };
        Page { status: self.status, ..Page::still(Section::None, title, body) }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        layout::respond(&Frame::default(), self.page())
    }
}

macro_rules! from_errors_with_reasons {
    ($($error:ty),*) => {$(
        impl From<$error> for Problem {
            fn from(error: $error) -> Self {
                Self::of(&error, error.reason())
            }
        }
    )*};
}

from_errors_with_reasons!(AdminError, ConsumeError, GroupError, ProduceError, TransactionError);

impl From<NodeError> for Problem {
    fn from(error: NodeError) -> Self {
        match &error {
            NodeError::Unknown(_) => Self::not_found(error.to_string()),
            NodeError::Unreachable { .. } => Self::of(&error, None),
            NodeError::Refused { refusal, .. } => Self::of(&error, Some(refusal.reason())),
        }
    }
}

impl From<PlanError> for Problem {
    fn from(error: PlanError) -> Self {
        match error {
            PlanError::Admin(error) => error.into(),
            PlanError::Group(error) => error.into(),
            PlanError::NotFound(why) => Self::not_found(why),
            PlanError::Unanswered(why) => Self::unavailable(why),
            PlanError::Refused(why) | PlanError::Partly(why) => Self::wrong(why),
        }
    }
}
