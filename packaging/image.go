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
	// imageUser is the ID of the image's user and group. Distroless images have the same one.
	imageUser = 65532
	// imageHome is the directory that this user owns.
	imageHome    = "var/lib/weir"
	imageProgram = "usr/local/" + program
	// imageRoots is the first place where Go looks for CA certificates on Linux.
	imageRoots = "etc/ssl/certs/ca-certificates.crt"
)

// image returns a tar file of an OCI image layout. It has one image, tagged with the version, for all architectures of linux, which
// holds the files of the archive of each.
func (r *release) image(linux map[string]tree) ([]byte, error) {
	index := v1.ImageIndex(empty.Index)
	for _, arch := range slices.Sorted(maps.Keys(linux)) {
		image, err := r.imageFor(arch, linux[arch])
		if err != nil {
			return nil, err
		}
		platform := &v1.Platform{OS: "linux", Architecture: arch}
		index = mutate.AppendManifests(index, mutate.IndexAddendum{Add: image, Descriptor: v1.Descriptor{Platform: platform}})
	}
	dir, err := os.MkdirTemp(r.work, "image")
	if err != nil {
		return nil, err
	}
	written, err := layout.Write(dir, empty.Index)
	if err != nil {
		return nil, err
	}
	err = written.AppendIndex(index, layout.WithAnnotations(map[string]string{"org.opencontainers.image.ref.name": r.version}))
	if err != nil {
		return nil, err
	}
	files := tree{}
	for _, pattern := range []string{"oci-layout", "index.json", "blobs/*/*"} {
		err = files.add("", dir, pattern)
		if err != nil {
			return nil, err
		}
	}
	return r.tarFile("", files, directoriesOf(files))
}

// imageFor returns the image of one architecture, which has one layer.
func (r *release) imageFor(arch string, files tree) (v1.Image, error) {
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
	created := v1.Time{Time: r.time}
	image := mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON)
	image, err = mutate.ConfigFile(image, &v1.ConfigFile{
		OS: "linux", Architecture: arch, Created: created, RootFS: v1.RootFS{Type: "layers"},
		Config: v1.Config{
			Entrypoint: []string{"/" + imageProgram},
			User:       fmt.Sprintf("%d:%d", imageUser, imageUser), // Kubernetes checks runAsNonRoot only against a number.
			WorkingDir: "/" + imageHome,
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

// rootFileSystem returns a tar file of all that a container sees, given the files of an archive.
func (r *release) rootFileSystem(archive tree) ([]byte, error) {
	files := tree{
		imageProgram:                  archive[program],
		"usr/" + docDir + "LICENSE":   archive[docDir+"LICENSE"],
		"usr/" + docDir + "copyright": archive[docDir+"copyright"],
		imageRoots:                    rootCertificates(),
		"etc/passwd":                  fmt.Appendf(nil, "root:x:0:0::/:\nweir:x:%d:%d::/%s:\n", imageUser, imageUser, imageHome),
		"etc/group":                   fmt.Appendf(nil, "root:x:0:\nweir:x:%d:\n", imageUser),
	}
	dirs := directoriesOf(files)
	dirs["tmp"] = tar.Header{Mode: 0o1777}
	dirs["var"] = tar.Header{Mode: 0o755}
	dirs["var/lib"] = tar.Header{Mode: 0o755}
	dirs[imageHome] = tar.Header{Mode: 0o755, Uid: imageUser, Gid: imageUser}
	return r.tarFile("", files, dirs)
}

// directoriesOf returns the headers of all directories above the files, by their paths.
func directoriesOf(files tree) map[string]tar.Header {
	dirs := map[string]tar.Header{}
	for name := range files {
		for dir := path.Dir(name); dir != "."; dir = path.Dir(dir) {
			dirs[dir] = tar.Header{Mode: 0o755}
		}
	}
	return dirs
}

// rootCertificates returns Mozilla's CA certificates as PEM. It leaves out those that Mozilla trusts only up to a date, which PEM
// cannot say.
func rootCertificates() []byte {
	text := []byte("# From Mozilla's NSS, under the Mozilla Public License 2.0: https://mozilla.org/MPL/2.0/\n")
	for root := range bundle.Roots() {
		if root.Constraint == nil {
			text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate})...)
		}
	}
	return text
}
