//! Prints the id of a certificate for access control lists: `x509`.

use std::path::PathBuf;

use clap::Args;
use serde_json::json;
use zk_proto::tls::subject_id;

use crate::{
    failure::{About, Exit, Failure},
    input::{Source, file::Limit},
    options::Options,
    output::Output,
};

const SPELLINGS: &str = "\
Commands that take an ACL correct some spellings of other tools:
  keytool              CN=app, O=Lab       is stored as CN=app,O=Lab
  OpenSSL up to 3.1    O = Lab, CN = app   is stored as CN=app,O=Lab
  OpenSSL from 3.2 on  O=Lab, CN=app       keeps its order: matches no client
The spaces around each = tell zk to reverse the order. zk warns when CN follows C, DC or O. Ignore \
that warning if this command has printed that order.

OpenSSL's -nameopt RFC2253 is not exact either: it differs for OU=a+OU=b, and for attributes such \
as postalCode. zk does not correct a subject in an export, in zkCli's format, or with a rare \
attribute such as GIVENNAME. It warns if a subject that you typed keeps its spaces.";

/// Far more than a chain of certificates needs.
const FILE_LIMIT: Limit = Limit::new(1 << 20, "for a certificate");

/// Print the id of a certificate for access control lists
///
/// The id is the subject as servers compare it. For instance: zk acl set /app "x509:$(zk x509
/// app.crt):cdrwa"
#[derive(Args, Debug)]
#[command(after_long_help = SPELLINGS)]
pub(crate) struct X509 {
    /// The certificate, in PEM or DER; "-" is standard input. Of several, the first counts
    #[arg(value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    file: PathBuf,
}

impl X509 {
    pub(crate) fn run(self, options: &Options) -> Result<(), Failure> {
        let source = Source::new(Some(self.file));
        let contents = FILE_LIMIT.read(source.open()?).about(&source)?;
        let id = subject_id(&contents).map_err(|why| Failure::new(Exit::Other, why).about(&source))?;
        let mut output = Output::new(options);
        output.print_json_or_text(|| json!({ "id": id }), || id.clone())?;
        output.flush()
    }
}
