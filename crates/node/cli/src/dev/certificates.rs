//! A CA for a cluster on one machine, with certificates for the nodes and one for clients.
//!
//! They are only valid for the loopback names of this machine, for as long as the data directory lives.

use std::fs;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose,
};

const DIRECTORY: &str = "tls";
const NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The paths of the files.
pub(super) struct Certificates {
    directory: PathBuf,
}

pub(super) struct Pair {
    pub(super) certificate: PathBuf,
    pub(super) key: PathBuf,
}

impl Certificates {
    /// Returns the certificates in the data directory. If any of them is missing, regenerates all of them.
    pub(super) fn prepare(data_dir: &Path, nodes: u16) -> anyhow::Result<Self> {
        let own = Self { directory: data_dir.join(DIRECTORY) };
        let pairs = (1..=u64::from(nodes)).map(|id| own.node(id)).chain([own.client()]);
        let mut wanted = pairs.flat_map(|pair| [pair.certificate, pair.key]).chain([own.authority()]);
        if !wanted.all(|path| path.is_file()) {
            own.make(nodes)
                .with_context(|| format!("cannot create certificates in {}", own.directory.display()))?;
        }
        Ok(own)
    }

    pub(super) fn authority(&self) -> PathBuf {
        self.directory.join("ca.crt")
    }

    pub(super) fn node(&self, id: u64) -> Pair {
        self.pair(&format!("node-{id}"))
    }

    pub(super) fn client(&self) -> Pair {
        self.pair("client")
    }

    fn pair(&self, name: &str) -> Pair {
        Pair {
            certificate: self.directory.join(format!("{name}.crt")),
            key: self.directory.join(format!("{name}.key")),
        }
    }

    fn make(&self, nodes: u16) -> anyhow::Result<()> {
        use ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
        fs::create_dir_all(&self.directory)?;
        let mut params = named("Rivermark development CA", &[])?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let authority = CertifiedIssuer::self_signed(params, KeyPair::generate()?)?;
        for id in 1..=u64::from(nodes) {
            let mut params = named(&format!("Rivermark node {id}"), &NAMES)?;
            // Nodes also connect to each other.
            params.extended_key_usages = vec![ServerAuth, ClientAuth];
            sign(params, &authority, &self.node(id))?;
        }
        let mut params = named("Rivermark client", &[])?;
        params.extended_key_usages = vec![ClientAuth];
        sign(params, &authority, &self.client())?;
        write_secret(&self.directory.join("ca.key"), &authority.key().serialize_pem())?;
        fs::write(self.authority(), authority.pem())?;
        Ok(())
    }
}

fn named(name: &str, hosts: &[&str]) -> anyhow::Result<CertificateParams> {
    let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name.push(DnType::CommonName, name);
    Ok(params)
}

fn sign(
    mut params: CertificateParams,
    authority: &CertifiedIssuer<'_, KeyPair>,
    pair: &Pair,
) -> anyhow::Result<()> {
    params.use_authority_key_identifier_extension = true;
    let key = KeyPair::generate()?;
    let certificate = params.signed_by(&key, authority)?;
    write_secret(&pair.key, &key.serialize_pem())?;
    Ok(fs::write(&pair.certificate, certificate.pem())?)
}

fn write_secret(path: &Path, text: &str) -> anyhow::Result<()> {
    let mut file = fs::File::options().create(true).write(true).truncate(true).mode(0o600).open(path)?;
    Ok(file.write_all(text.as_bytes())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_are_regenerated_only_if_one_is_missing() {
        let directory = tempfile::TempDir::new().expect("a directory");
        let read = |path: PathBuf| fs::read(path).expect("a file");
        let made = Certificates::prepare(directory.path(), 2).expect("made");
        let first = read(made.node(2).certificate);
        Certificates::prepare(directory.path(), 2).expect("there");
        assert_eq!(read(made.node(2).certificate), first);
        fs::remove_file(made.client().key).expect("it was there");
        Certificates::prepare(directory.path(), 2).expect("made again");
        assert_ne!(read(made.node(2).certificate), first);
    }
}
