package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/goreleaser/nfpm/v2"
	"github.com/goreleaser/nfpm/v2/deb"
	"github.com/goreleaser/nfpm/v2/files"
)

const (
	unitPath     = "lib/systemd/system/weir.service"
	settingsPath = "etc/default/weir"
)

// archive returns a .tar.gz with the files in a directory of that name.
func (r *release) archive(name string, t tree) ([]byte, error) {
	content, err := r.tarFile(name+"/", t, nil)
	if err != nil {
		return nil, err
	}
	return gzipped(content), nil
}

// tarFile returns a tar file of directories, whose headers give their modes and owners, and of files. All paths begin with prefix.
func (r *release) tarFile(prefix string, t tree, dirs map[string]tar.Header) ([]byte, error) {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, path := range slices.Sorted(maps.Keys(dirs)) {
		header := dirs[path]
		header.Typeflag = tar.TypeDir
		header.Name = prefix + path + "/"
		header.ModTime = r.time
		err := w.WriteHeader(&header)
		if err != nil {
			return nil, err
		}
	}
	for _, path := range t.names() {
		header := &tar.Header{Name: prefix + path, Mode: int64(t.mode(path)), Size: int64(len(t[path])), ModTime: r.time}
		if err := w.WriteHeader(header); err != nil {
			return nil, err
		}
		if _, err := w.Write(t[path]); err != nil {
			return nil, err
		}
	}
	err := w.Close()
	return b.Bytes(), err
}

func gzipped(content []byte) []byte {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	_, _ = w.Write(content) // a buffer takes everything
	_ = w.Close()
	return b.Bytes()
}

// deb returns a Debian package with the files and the service.
func (r *release) deb(arch string, t tree) ([]byte, error) {
	t, err := debianLayout(t)
	if err != nil {
		return nil, err
	}
	dir := filepath.Join(r.work, "deb", arch)
	if err := t.write(dir); err != nil {
		return nil, err
	}
	info := &nfpm.Info{
		Name: "weir", Version: r.version, Arch: arch, Section: "net", Priority: "optional", Maintainer: "The weir authors", MTime: r.time,
		Description: "stream records through a graph of programs, on one machine or many\n" +
			"A stage can be any Unix filter, an HTTP endpoint or a built-in step. There is no\n" +
			"broker: every node runs the same program, and the nodes elect their orchestrator.",
		DisableGlobbing: true,
	}
	info.Depends = []string{"passwd"}
	info.Scripts = nfpm.Scripts{PostInstall: "postinst", PreRemove: "prerm", PostRemove: "postrm"}
	for _, name := range t.names() {
		c := &files.Content{Source: filepath.Join(dir, name), Destination: "/" + name, FileInfo: &files.ContentFileInfo{Mode: t.mode(name)}}
		if name == settingsPath {
			c.Type, c.FileInfo.Mode = files.TypeConfig, 0o640 // it may get the passwords of programs
		}
		info.Contents = append(info.Contents, c)
	}
	var b bytes.Buffer
	err = deb.Default.Package(nfpm.WithDefaults(info), &b)
	return b.Bytes(), err
}

// debianLayout puts the files where Debian has them, and adds those of the service.
func debianLayout(t tree) (debian tree, err error) {
	debian = tree{}
	for name, content := range t {
		if strings.HasPrefix(name, manDir) {
			name, content = name+".gz", gzipped(content)
		}
		debian["usr/"+strings.Replace(name, zshDir, "share/zsh/vendor-completions/", 1)] = content
	}
	if debian[unitPath], err = os.ReadFile("weir.service"); err != nil {
		return nil, err
	}
	debian[settingsPath], err = os.ReadFile("weir.env")
	return debian, err
}
