//! The OCI image: the program, the libraries that it needs, and CA certificates. It is written directly, so that neither a
//! container engine nor a base image is needed.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Result;
use serde_json::{Value, json};

use super::files::{copy, list, normalize, output, sha256, write};
use super::tree::DOCS;
use super::{Build, VERSION};

/// The user and group `nonroot` of distroless images, which the manifests name too.
const USER: u32 = 65532;
const MEDIA: &str = "application/vnd.oci.image";

pub(super) fn make(build: &Build) -> Result<()> {
    let (root, layer, layout) = (
        build.scratch.join("rootfs"),
        build.scratch.join("layer"),
        build.scratch.join("oci"),
    );
    file_system(build, &root)?;
    output(build.tar(&layer, &root, 0).args(["--create", "."]))?;
    fs::create_dir(root.join("var/lib/headwater"))?;
    output(
        build
            .tar(&layer, &root, USER)
            .args(["--append", "--mode=700", "./var/lib/headwater"]),
    )?;
    let config = json!({
        "created": build.date("--iso-8601=seconds")?,
        "architecture": build.architecture,
        "os": "linux",
        "config": {
            "User": format!("{USER}:{USER}"),
            "Entrypoint": ["/usr/bin/headwater"],
            "Cmd": ["daemon"],
            "Env": [
                "PATH=/usr/bin",
                // The root is read-only, and has no /tmp.
                "TMPDIR=/var/lib/headwater",
                "HEADWATER_NET_LISTEN=0.0.0.0:7480",
                "HEADWATER_KEY_FILE=/var/lib/headwater/admin.key",
            ],
            "WorkingDir": "/var/lib/headwater",
            "ExposedPorts": { "7480/tcp": {} },
            "Volumes": { "/var/lib/headwater": {} },
            "Labels": {
                "org.opencontainers.image.title": "Headwater",
                "org.opencontainers.image.version": VERSION,
            },
        },
        "rootfs": { "type": "layers", "diff_ids": [format!("sha256:{}", sha256(&layer)?)] },
    });
    build.gzip(&layer)?;
    let document = |kind: &str, content: Value| {
        let file = build.scratch.join("document");
        write(&file, &content.to_string())?;
        add_blob(&layout, &file, kind)
    };
    let (layer, layer_path) = add_blob(&layout, &layer.with_extension("gz"), "layer.v1.tar+gzip")?;
    let (config, config_path) = document("config.v1+json", config)?;
    let kind = "manifest.v1+json";
    let manifest =
        json!({ "schemaVersion": 2, "mediaType": format!("{MEDIA}.{kind}"), "config": config, "layers": [layer] });
    let (mut manifest, _) = document(kind, manifest)?;
    let name = format!("headwater:{VERSION}");
    manifest["annotations"] = json!({
        "org.opencontainers.image.ref.name": VERSION,
        "io.containerd.image.name": format!("docker.io/library/{name}"),
    });
    for (file, content) in [
        ("oci-layout", json!({ "imageLayoutVersion": "1.0.0" })),
        ("index.json", json!({ "schemaVersion": 2, "manifests": [manifest] })),
        // For `docker load`.
        (
            "manifest.json",
            json!([{ "Config": config_path, "RepoTags": [name], "Layers": [layer_path] }]),
        ),
    ] {
        write(&layout.join(file), &content.to_string())?;
    }
    normalize(&layout)?;
    output(
        build
            .tar(&build.result(".oci.tar"), &layout, 0)
            .arg("--create")
            .args(list(&layout)?.keys()),
    )
    .map(drop)
}

/// Copies a file into the layout, and returns its descriptor and its path there.
fn add_blob(layout: &Path, file: &Path, kind: &str) -> Result<(Value, String)> {
    let (digest, size) = (sha256(file)?, file.metadata()?.len());
    let path = format!("blobs/sha256/{digest}");
    copy(file, &layout.join(&path))?;
    Ok((
        json!({ "mediaType": format!("{MEDIA}.{kind}"), "digest": format!("sha256:{digest}"), "size": size }),
        path,
    ))
}

fn file_system(build: &Build, root: &Path) -> Result<()> {
    let from_this_machine = |path: &str| copy(Path::new(path), &root.join(path.trim_start_matches('/')));
    copy(&build.program(), &root.join("usr/bin/headwater"))?;
    for name in ["LICENSE", "THIRD-PARTY.txt", "sbom.cdx.json"] {
        copy(&build.tree.join(DOCS).join(name), &root.join(DOCS).join(name))?;
    }
    let libraries = output(Command::new("ldd").arg(build.program()).env_remove("LD_LIBRARY_PATH"))?;
    libraries
        .split_whitespace()
        .filter(|part| part.starts_with('/'))
        .try_for_each(from_this_machine)?;
    // Scanners for vulnerabilities find the versions of Debian's files here, as in distroless images.
    from_this_machine("/etc/os-release")?;
    for package in ["libc6", "libgcc-s1", "ca-certificates"] {
        let status = output(Command::new("dpkg-query").args(["--status", package]))?;
        write(&root.join("var/lib/dpkg/status.d").join(package), &(status + "\n"))?;
        from_this_machine(&format!("/usr/share/doc/{package}/copyright"))?;
    }
    // The bundle of this machine may have private authorities, which the image must not trust.
    let public = list(Path::new("/usr/share/ca-certificates/mozilla"))?;
    let public: Vec<String> = public.values().map(fs::read_to_string).collect::<Result<_, _>>()?;
    write(&root.join("etc/ssl/certs/ca-certificates.crt"), &public.join("\n"))?;
    write(
        &root.join("etc/passwd"),
        &format!("headwater:x:{USER}:{USER}::/var/lib/headwater:/sbin/nologin\n"),
    )?;
    write(&root.join("etc/group"), &format!("headwater:x:{USER}:\n"))?;
    write(&root.join("etc/nsswitch.conf"), "hosts: files dns\n")?;
    for mount_point in ["dev", "proc", "sys", "etc/headwater"] {
        fs::create_dir_all(root.join(mount_point))?;
    }
    normalize(root)
}
