package main

import (
	"archive/tar"
	"bytes"
	"encoding/pem"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"slices"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"golang.org/x/crypto/x509roots/fallback/bundle"
)

const (
	// imageUser is the numeric ID of the image's user and group. Distroless images use the same one.
	imageUser = 65532
	// imageWorkDir is the container's working directory, and the home directory of that user, who owns it.
	imageWorkDir = "var/lib/weir"
	// imageBinaryPath is the location of the weir executable in the image. binaryPath is its location in a release archive.
	imageBinaryPath = "usr/local/" + binaryPath
	// imageCACerts is the first path at which Go searches for CA certificates on Linux.
	imageCACerts = "etc/ssl/certs/ca-certificates.crt"
)

// buildImageLayout returns the release's container image, as a tar file in the OCI image layout. It holds one
// multi-architecture image, tagged with the version. filesByArch holds, for each Linux architecture, the files of the
// release archive, which is the .tar.gz that users download.
func (r *release) buildImageLayout(filesByArch map[string]fileTree) ([]byte, error) {
	index := v1.ImageIndex(empty.Index)
	for _, arch := range slices.Sorted(maps.Keys(filesByArch)) {
		image, err := r.buildImage(arch, filesByArch[arch])
		if err != nil {
			return nil, err
		}
		platform := &v1.Platform{OS: "linux", Architecture: arch}
		index = mutate.AppendManifests(index, mutate.IndexAddendum{Add: image, Descriptor: v1.Descriptor{Platform: platform}})
	}
	dir, err := os.MkdirTemp(r.workDir, "image")
	if err != nil {
		return nil, err
	}
	ociLayout, err := layout.Write(dir, empty.Index)
	if err != nil {
		return nil, err
	}
	err = ociLayout.AppendIndex(index, layout.WithAnnotations(map[string]string{"org.opencontainers.image.ref.name": r.version}))
	if err != nil {
		return nil, err
	}
	// Read the layout's files back from dir, and pack them. The empty arguments mean that their paths get no prefix.
	files := fileTree{}
	for _, pattern := range []string{"oci-layout", "index.json", "blobs/*/*"} {
		err = files.addMatching("", dir, pattern)
		if err != nil {
			return nil, err
		}
	}
	return r.buildTar("", files, parentDirHeaders(files))
}

// buildImage returns the single-layer image for one architecture.
func (r *release) buildImage(arch string, files fileTree) (v1.Image, error) {
	content, err := r.rootFileSystem(files)
	if err != nil {
		return nil, err
	}
	compressed := gzipped(content)
	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(compressed)), nil }
	layer, err := tarball.LayerFromOpener(open, tarball.WithMediaType(types.OCILayer))
	if err != nil {
		return nil, err
	}
	created := v1.Time{Time: r.modTime}
	image := mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON)
	image, err = mutate.ConfigFile(image, &v1.ConfigFile{
		OS: "linux", Architecture: arch, Created: created, RootFS: v1.RootFS{Type: "layers"},
		Config: v1.Config{
			Entrypoint: []string{"/" + imageBinaryPath},
			User:       fmt.Sprintf("%d:%d", imageUser, imageUser), // Kubernetes can verify runAsNonRoot only for a numeric user.
			WorkingDir: "/" + imageWorkDir,
			Env:        []string{"PATH=/usr/local/bin:/usr/bin:/bin"},
			Labels: map[string]string{
				"org.opencontainers.image.title":    "weir",
				"org.opencontainers.image.version":  r.version,
				"org.opencontainers.image.licenses": "Apache-2.0",
			},
		},
	})
	if err != nil {
		return nil, err
	}
	return mutate.Append(image, mutate.Addendum{Layer: layer, History: v1.History{Created: created, CreatedBy: "make dist"}})
}

// rootFileSystem returns a tar file of the container's entire file system, built from the files of a release archive.
func (r *release) rootFileSystem(archive fileTree) ([]byte, error) {
	files := fileTree{
		imageBinaryPath:               archive[binaryPath],
		"usr/" + docDir + "LICENSE":   archive[docDir+"LICENSE"],
		"usr/" + docDir + "copyright": archive[docDir+"copyright"],
		imageCACerts:                  rootCertificates(),
		"etc/passwd":                  fmt.Appendf(nil, "root:x:0:0::/:\nweir:x:%d:%d::/%s:\n", imageUser, imageUser, imageWorkDir),
		"etc/group":                   fmt.Appendf(nil, "root:x:0:\nweir:x:%d:\n", imageUser),
	}
	dirs := parentDirHeaders(files)
	dirs["tmp"] = tar.Header{Mode: 0o1777}
	dirs["var"] = tar.Header{Mode: 0o755}
	dirs["var/lib"] = tar.Header{Mode: 0o755}
	dirs[imageWorkDir] = tar.Header{Mode: 0o755, Uid: imageUser, Gid: imageUser}
	return r.buildTar("", files, dirs)
}

// parentDirHeaders returns tar headers for all ancestor directories of files, keyed by path.
func parentDirHeaders(files fileTree) map[string]tar.Header {
	dirs := map[string]tar.Header{}
	for name := range files {
		for dir := path.Dir(name); dir != "."; dir = path.Dir(dir) {
			dirs[dir] = tar.Header{Mode: 0o755}
		}
	}
	return dirs
}

// rootCertificates returns Mozilla's CA certificates in PEM format. It omits those that Mozilla trusts only until a
// certain date, because PEM cannot express that constraint.
func rootCertificates() []byte {
	text := []byte("# From Mozilla's NSS, under the Mozilla Public License 2.0: https://mozilla.org/MPL/2.0/\n")
	for root := range bundle.Roots() {
		if root.Constraint == nil {
			text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate})...)
		}
	}
	return text
}
