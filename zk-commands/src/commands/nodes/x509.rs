//! Prints the id of a certificate for ACLs: `x509`.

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
Servers compare a subject as text, such as CN=app,O=Lab. Other tools print the same subject \
differently. Commands that take an ACL correct two of these formats:
  keytool              CN=app, O=Lab       corrected to CN=app,O=Lab
  OpenSSL up to 3.1    O = Lab, CN = app   corrected to CN=app,O=Lab
  OpenSSL from 3.2 on  O=Lab, CN=app       stays reversed, so matches no client
OpenSSL prints the attributes in reverse order. zk recognizes its older format by the spaces around \
each =, but the newer format looks like keytool's. So zk only warns if CN follows C, DC or O. Ignore \
the warning if you copied the subject from \"zk x509\".

Even with -nameopt RFC2253, OpenSSL differs from the servers for multi-valued names (OU=a+OU=b), and \
for attributes such as postalCode.

zk does not correct a subject that comes from an export file, is in zkCli's format, or has a rare \
attribute such as GIVENNAME. It warns if a subject that you typed still has spaces after its commas.";

/// Far more than a chain of certificates needs.
const FILE_LIMIT: Limit = Limit::new(1 << 20, "for a certificate");

/// Print the id of a certificate for ACLs
///
/// The id is the subject as servers compare it. For instance: zk acl set /app "x509:$(zk x509
/// app.crt):cdrwa"
#[derive(Args, Debug)]
#[command(after_long_help = SPELLINGS)]
pub(crate) struct X509 {
    /// The certificate, in PEM or DER; "-" is standard input. If there are several, the first is
    /// used
    #[arg(value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    file: PathBuf,
}

impl X509 {
    pub(crate) fn run(self, options: &Options) -> Result<(), Failure> {
        let source = Source::new(Some(self.file));
        let contents = FILE_LIMIT.read(source.open_binary()?).about(&source)?;
        let id = subject_id(&contents).map_err(|why| Failure::new(Exit::Other, why).about(&source))?;
        let mut output = Output::new(options);
        output.print_json_or_text(|| json!({ "id": id }), || id.clone())?;
        output.flush()
    }
}
