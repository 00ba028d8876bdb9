//! The server's side of SCRAM (RFC 5802 and 7677). Pure.
//!
//! ```text
//!  client                               server
//!    n,,n=NAME,r=NONCE ----------------->
//!                      <-----------------  r=NONCE+OURS,s=SALT,i=ITERATIONS
//!    c=biws,r=NONCE+OURS,p=PROOF ------->
//!                      <-----------------  v=SIGNATURE
//! ```
//! `n,,` says that the client acts for itself and does not bind the login to the encrypted connection. `biws` is the
//! same in base64.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use plimsoll_proto::access::{Access, Credential, ITERATIONS, Mechanism};

use super::{User, Wrong};

/// The client has to prove that it knows the password.
#[derive(Debug)]
pub(crate) struct Challenge {
    name: String,
    mechanism: Mechanism,
    /// Random texts of both sides.
    nonce: String,
    /// The first messages of both sides. The proof covers them.
    exchange: String,
}

/// Answers the first message of a client. `ours` must be a fresh random text without commas.
///
/// # Errors
/// [`Wrong`]; the login has failed.
pub(crate) fn challenge(
    access: &Access,
    mechanism: Mechanism,
    message: &str,
    ours: &str,
) -> Result<(Challenge, String), Wrong> {
    let bare = message.strip_prefix("n,,").ok_or(Wrong::Binding)?;
    let parts = bare.strip_prefix("n=").and_then(|rest| rest.split_once(",r="));
    let (name, rest) = parts.ok_or(Wrong::Malformed)?;
    // Anything behind the nonce is an extension, which servers ignore.
    let theirs = rest.split(',').next().unwrap_or_default();
    if theirs.is_empty() || name.contains(',') || !theirs.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(Wrong::Malformed);
    }
    let name = unescaped(name)?;
    // Computed for everyone, so that the time does not tell if there is such a user.
    let decoy = access.decoy_salt(&name);
    let verifier = access.users().get(&name);
    // An unknown name has the same salt for both mechanisms. So has a user who lacks one of them.
    let shown =
        verifier.and_then(|verifier| verifier.credential(mechanism).or(verifier.credentials().first()));
    let salt = BASE64_STANDARD.encode(shown.map_or(&decoy[..], Credential::salt));
    let iterations = shown.map_or(ITERATIONS.get(), Credential::iterations);
    let nonce = format!("{theirs}{ours}");
    let answer = format!("r={nonce},s={salt},i={iterations}");
    let exchange = format!("{bare},{answer}");
    Ok((Challenge { name, mechanism, nonce, exchange }, answer))
}

/// In a message, a name has `=2C` for a comma and `=3D` for an equals sign.
fn unescaped(name: &str) -> Result<String, Wrong> {
    let mut parts = name.split('=');
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (sign, rest) = match part.split_at_checked(2) {
            Some(("2C", rest)) => (',', rest),
            Some(("3D", rest)) => ('=', rest),
            _ => return Err(Wrong::Malformed),
        };
        plain.push(sign);
        plain.push_str(rest);
    }
    Ok(plain)
}

impl Challenge {
    /// The name that the client has given.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Checks the second message of the client. Returns the user, and the answer by which the client
    /// knows the server.
    ///
    /// # Errors
    /// [`Wrong`]; the login has failed.
    pub(crate) fn check(&self, access: &Access, message: &str) -> Result<(User, String), Wrong> {
        let (text, proof) = message.rsplit_once(",p=").ok_or(Wrong::Malformed)?;
        let nonce = text.strip_prefix("c=biws,r=").and_then(|rest| rest.split(',').next());
        // Older versions of librdkafka put their own part in front once more. The proof covers it, so it does no harm.
        if !nonce.is_some_and(|nonce| nonce.ends_with(&self.nonce)) {
            return Err(Wrong::Malformed);
        }
        let proof = BASE64_STANDARD.decode(proof).map_err(|_| Wrong::Malformed)?;
        let exchange = format!("{},{text}", self.exchange);
        let credential =
            access.users().get(&self.name).and_then(|verifier| verifier.credential(self.mechanism));
        let credential = credential.ok_or(Wrong::Password)?;
        let signature = credential.verify(exchange.as_bytes(), &proof).ok_or(Wrong::Password)?;
        let user = User { name: self.name.clone(), credential: credential.clone() };
        Ok((user, format!("v={}", BASE64_STANDARD.encode(signature))))
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{access, prove, prove_by, user_with};
    use super::*;

    const FIRST: &str = "n,,n=app,r=theirs";

    /// The exchange of RFC 7677, section 3.
    #[test]
    fn the_example_of_the_standard_holds() {
        let salt = BASE64_STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").expect("base64");
        let access = access(vec![user_with("user", "pencil", &salt)], Vec::new());
        let ours = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let first = "n,,n=user,r=rOprNGfwEbeRWgbNEkqO";
        let (challenge, answer) = challenge(&access, Mechanism::Sha256, first, ours).expect("a good message");
        let nonce = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        assert_eq!(answer, format!("r={nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"));
        let last = format!("c=biws,r={nonce},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=");
        let signature = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";
        assert_eq!(challenge.check(&access, &last).map(|(_, answer)| answer), Ok(signature.to_owned()));
    }

    #[test]
    fn a_proof_is_good_only_for_its_own_password_and_exchange() {
        let access = access(vec![user_with("app", "correct horse", &[7; 16])], Vec::new());
        let answer = |password: &str, change: fn(String) -> String| {
            let (challenge, answer) =
                challenge(&access, Mechanism::Sha256, FIRST, "ours").expect("a good message");
            challenge.check(&access, &change(prove(FIRST, &answer, password)))
        };
        assert_eq!(answer("correct horse", |good| good).map(|(user, _)| user.name), Ok("app".to_owned()));
        assert_eq!(answer("correct hors3", |good| good), Err(Wrong::Password));
        // The proof covers extensions, too.
        let extended = |good: String| good.replace(",p=", ",x=1,p=");
        assert_eq!(answer("correct horse", extended), Err(Wrong::Password));
        let doubled = |good: String| good.replace("r=theirs", "r=theirstheirs");
        assert_eq!(answer("correct horse", doubled), Err(Wrong::Password));
        let broken: [fn(String) -> String; 7] = [
            |_| String::new(),
            |good| good.replace("c=biws", "c=eSws"),
            |good| good.replace("ours", "other"),
            |good| good.replace("r=theirs", "r="),
            |good| good.replace(",p=", ",q="),
            |good| good + "*",
            |good| good.replace(",p=", ",p=A"),
        ];
        for change in broken {
            assert_eq!(answer("correct horse", change), Err(Wrong::Malformed));
        }
        let short = |good: String| format!("{},p=AAAA", good.split(",p=").next().unwrap_or_default());
        assert_eq!(answer("correct horse", short), Err(Wrong::Password));
    }

    #[test]
    fn any_name_and_password_work_by_each_mechanism_that_the_user_has() {
        let (name, password) = ("Doe, Zo\u{eb} =2C", "Gr\u{fc}\u{df}e \u{1f511}!");
        let both =
            plimsoll_proto::access::Verifier::new(password, [7; 16]).expect("a good password").to_wire(name);
        let first = "n,,n=Doe=2C Zo\u{eb} =3D2C,r=theirs";
        let logs_in = |user, mechanism| {
            let access = access(vec![user], Vec::new());
            let (challenge, answer) = challenge(&access, mechanism, first, "ours").expect("a good message");
            challenge
                .check(&access, &prove_by(mechanism, first, &answer, password))
                .map(|(user, _)| user.name)
        };
        for mechanism in Mechanism::ALL {
            assert_eq!(logs_in(both.clone(), mechanism), Ok(name.to_owned()));
        }
        assert_eq!(logs_in(user_with(name, password, &[7; 16]), Mechanism::Sha512), Err(Wrong::Password));
    }

    #[test]
    fn first_messages_that_ask_for_more_or_are_none_are_refused() {
        let access = access(vec![user_with("app", "correct horse", &[7; 16])], Vec::new());
        for (message, wrong) in [
            ("", Wrong::Binding),
            ("n,a=admin,n=app,r=x", Wrong::Binding),
            ("y,,n=app,r=x", Wrong::Binding),
            ("p=tls-exporter,,n=app,r=x", Wrong::Binding),
            ("n,,", Wrong::Malformed),
            ("n,,n=app", Wrong::Malformed),
            ("n,,n=app,r=", Wrong::Malformed),
            ("n,,n=app,r=a b", Wrong::Malformed),
            ("n,,n=app,r=\u{e4}", Wrong::Malformed),
            ("n,,m=must,n=app,r=x", Wrong::Malformed),
            ("n,,n=a=b,r=x", Wrong::Malformed),
            ("n,,n=a=2\u{e4},r=x", Wrong::Malformed),
            ("n,,n=app,m=must,r=x", Wrong::Malformed),
        ] {
            assert_eq!(
                challenge(&access, Mechanism::Sha256, message, "ours").map(|_| ()),
                Err(wrong),
                "{message}"
            );
        }
        assert!(challenge(&access, Mechanism::Sha256, "n,,n=app,r=x,tokenauth=true", "ours").is_ok());
    }

    #[test]
    fn an_unknown_user_looks_like_any_other_until_the_end() {
        let app = |password| user_with("app", password, &[7; 16]);
        let one = access(vec![app("correct horse")], Vec::new());
        let ask = |access: &Access, name: &str| {
            let first = format!("n,,n={name},r=theirs");
            let (challenge, answer) =
                challenge(access, Mechanism::Sha256, &first, "ours").expect("a good message");
            let proof = prove(&first, &answer, "correct horse");
            (answer, challenge.check(access, &proof).map(|_| ()))
        };
        let (real, good) = ask(&one, "app");
        assert_eq!(good, Ok(()));
        let (decoy, refused) = ask(&one, "nobody");
        assert_eq!(refused, Err(Wrong::Password));
        assert_eq!((decoy.len(), &decoy[..14]), (real.len(), &real[..14]));
        assert_eq!(ask(&one, "nobody").0, decoy, "always the same salt");
        assert_ne!(ask(&one, "nobody2").0, decoy, "another one for each name");
        // Otherwise a name whose salt stays the same over a change would be that of a user.
        let two = vec![app("other horse"), user_with("b", "battery", &[8; 16])];
        for users in [vec![], vec![app("other horse")], two] {
            let later = access(users, Vec::new());
            assert_eq!(ask(&later, "nobody").0, decoy, "the same after a change of users");
        }
    }
}
