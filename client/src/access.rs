//! Users and their permissions.

use plimsoll_proto::access::{Verifier, secret_bytes, split_rules};
use plimsoll_proto::v1::change_access_request::Change;
use plimsoll_proto::v1::{self, ErrorDetail, Reason};

use crate::admin::Admin;
use crate::error::AdminError;
use crate::refusal::Refusal;

impl Admin {
    /// Lets these calls remove the last permission or user. After that, everyone who can connect may do everything.
    #[must_use]
    pub fn may_open_cluster(self, may_open: bool) -> Self {
        Self { may_open, ..self }
    }

    /// Returns the names of all users with a password, and all permissions.
    ///
    /// # Errors
    /// [`AdminError`]; nothing was changed.
    pub async fn access(&self) -> Result<v1::ChangeAccessResponse, AdminError> {
        self.change_access(&mut false, None).await
    }

    /// Creates a user, or gives an existing one another password. `admin` also allows the user everything. Only a
    /// verifier leaves this process, from which nobody can compute the password.
    ///
    /// Outside the [audit mode](Admin::audit_permissions), the first user turns permissions on. From then on the cluster serves
    /// only users who log in.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`: the name or the password breaks a rule, the connection is not encrypted, or the caller would
    /// lock itself out with the first user. The message names the remedy.
    pub async fn set_user(
        &self,
        name: impl Into<String>,
        password: &str,
        admin: bool,
    ) -> Result<v1::ChangeAccessResponse, AdminError> {
        let verifier = secret_bytes().and_then(|salt| Verifier::new(password, salt)).map_err(|invalid| {
            let detail = ErrorDetail::not_written(Reason::InvalidArgument, invalid.to_string());
            AdminError::Refused(Refusal::new(detail))
        })?;
        let user = Some(verifier.to_wire(&name.into()));
        self.change_access(&mut false, Some(Change::SetUser(v1::SetUser { user, admin }))).await
    }

    /// Deletes a user and its permissions.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`: there is no such user, or it is the last administrator (see [`Admin::may_open_cluster`]).
    pub async fn delete_user(&self, name: impl Into<String>) -> Result<v1::ChangeAccessResponse, AdminError> {
        self.take_away(Change::DeleteUser(name.into())).await
    }

    /// Allows operations to a user, besides those that it already has.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`: the operations do not fit the topic or group, or the connection is not encrypted.
    pub async fn add_permission(&self, rule: v1::AccessRule) -> Result<v1::ChangeAccessResponse, AdminError> {
        self.change_access(&mut false, Some(Change::AddRule(rule))).await
    }

    /// Takes operations from a user.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`: the user does not have this permission, or it is that of the last administrator (see
    /// [`Admin::may_open_cluster`]).
    pub async fn remove_permission(
        &self,
        rule: v1::AccessRule,
    ) -> Result<v1::ChangeAccessResponse, AdminError> {
        self.take_away(Change::RemoveRule(rule)).await
    }

    /// As [`Admin::add_permission`], for any rule.
    ///
    /// # Errors
    /// As that call.
    pub async fn add_acl(&self, acl: v1::Acl) -> Result<v1::ChangeAccessResponse, AdminError> {
        match split_rules([&acl]).0.pop() {
            Some(plain) => self.add_permission(plain).await,
            None => self.change_access(&mut false, Some(Change::AddAcl(acl))).await,
        }
    }

    /// As [`Admin::remove_permission`], for any rule.
    ///
    /// # Errors
    /// As [`Admin::remove_permission`].
    pub async fn remove_acl(&self, acl: v1::Acl) -> Result<v1::ChangeAccessResponse, AdminError> {
        match split_rules([&acl]).0.pop() {
            Some(plain) => self.remove_permission(plain).await,
            None => self.take_away(Change::RemoveAcl(acl)).await,
        }
    }

    /// Replaces the settings for certificates and tokens. `expected` are those that [`Admin::access`] has returned.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`: a setting is wrong, or would lock the caller out. `EXPECTATION_FAILED`: somebody has changed them.
    pub async fn set_logins(
        &self,
        expected: v1::LoginSettings,
        wanted: v1::LoginSettings,
        dry_run: bool,
    ) -> Result<v1::ChangeAccessResponse, AdminError> {
        let change =
            v1::LoginsChange { expected: Some(expected), wanted: Some(wanted), dry_run, tries_keys: false };
        self.change_access(&mut false, Some(Change::SetLogins(change))).await
    }

    /// As [`Admin::set_logins`], but first the controller fetches the keys of each issuer that gets them in a new way.
    ///
    /// # Errors
    /// Also `INVALID_ARGUMENT` if it gets no usable key within 5 s.
    pub async fn set_logins_trying_keys(
        &self,
        expected: v1::LoginSettings,
        wanted: v1::LoginSettings,
        dry_run: bool,
    ) -> Result<v1::ChangeAccessResponse, AdminError> {
        let change =
            v1::LoginsChange { expected: Some(expected), wanted: Some(wanted), dry_run, tries_keys: true };
        self.change_access(&mut false, Some(Change::SetLogins(change))).await
    }

    /// Begins the audit mode: servers serve every client that they let in, and note the requests that no permission allows.
    /// Until [`Admin::enforce_permissions`], permissions protect nothing.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`: this connection or a server does not use TLS.
    pub async fn audit_permissions(&self) -> Result<v1::ChangeAccessResponse, AdminError> {
        self.change_access(&mut false, Some(Change::SetAudit(true))).await
    }

    /// Begins the audit mode if the cluster has neither users nor permissions. Otherwise changes nothing.
    ///
    /// # Errors
    /// As [`Admin::audit_permissions`].
    pub async fn prepare_permissions(&self) -> Result<v1::ChangeAccessResponse, AdminError> {
        self.clone().may_open_cluster(true).change_access(&mut false, Some(Change::AuditIfOff(true))).await
    }

    /// Ends the audit mode: servers refuse everything that no permission allows.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`: the caller is no administrator yet, or a server does not use TLS.
    pub async fn enforce_permissions(&self) -> Result<v1::ChangeAccessResponse, AdminError> {
        self.change_access(&mut false, Some(Change::SetAudit(false))).await
    }

    /// Returns the requests to one controller that no permission allows. Storage nodes have lists of their own:
    /// [`Node::denials`](crate::Node::denials).
    ///
    /// # Errors
    /// `NoController` when it does not answer within the deadline.
    pub async fn denials_of_controller(&self, address: &str) -> Result<v1::ListDenialsResponse, AdminError> {
        self.ask_only(address, |mut admin| async move { admin.list_denials(v1::ListDenialsRequest {}).await })
            .await
    }

    /// The permissions of this client. The console offers only what they allow.
    #[doc(hidden)]
    pub async fn own_permissions(&self) -> Result<v1::OwnPermissionsResponse, AdminError> {
        self.call(
            &mut false,
            |mut admin| async move { admin.own_permissions(v1::OwnPermissionsRequest {}).await },
        )
        .await
    }

    /// A change that is refused if it was made before.
    async fn take_away(&self, change: Change) -> Result<v1::ChangeAccessResponse, AdminError> {
        let mut unknown = false;
        match self.change_access(&mut unknown, Some(change)).await {
            // An earlier attempt, whose answer was lost, has made the change.
            Err(AdminError::Refused(refusal)) if unknown && refusal.reason() == Reason::InvalidArgument => {
                self.access().await
            }
            changed => changed,
        }
    }

    pub(crate) async fn change_access(
        &self,
        unknown: &mut bool,
        change: Option<Change>,
    ) -> Result<v1::ChangeAccessResponse, AdminError> {
        let may_open = self.may_open;
        self.call(unknown, move |mut admin| {
            let request = v1::ChangeAccessRequest { change: change.clone(), may_open };
            async move { admin.change_access(request).await }
        })
        .await
    }
}
