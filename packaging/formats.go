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
	systemdUnitPath     = "lib/systemd/system/weir.service"
	environmentFilePath = "etc/default/weir"
)

// buildArchive returns the release's .tar.gz for one platform, such as linux/amd64. It contains the files of tree in a
// top-level directory with the given name.
func (r *release) buildArchive(name string, tree fileTree) ([]byte, error) {
	content, err := r.buildTar(name+"/", tree, nil)
	if err != nil {
		return nil, err
	}
	return gzipped(content), nil
}

// buildTar returns a reproducible tar file with the directories in dirs, followed by the files of tree. dirs maps the
// path of each directory to a header with its mode and owner. Every path is prefixed with prefix.
func (r *release) buildTar(prefix string, tree fileTree, dirs map[string]tar.Header) ([]byte, error) {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, path := range slices.Sorted(maps.Keys(dirs)) {
		header := dirs[path]
		header.Typeflag = tar.TypeDir
		header.Name = prefix + path + "/"
		header.ModTime = r.modTime
		err := w.WriteHeader(&header)
		if err != nil {
			return nil, err
		}
	}
	for _, path := range tree.sortedPaths() {
		header := &tar.Header{Name: prefix + path, Mode: int64(tree.fileMode(path)), Size: int64(len(tree[path])), ModTime: r.modTime}
		if err := w.WriteHeader(header); err != nil {
			return nil, err
		}
		if _, err := w.Write(tree[path]); err != nil {
			return nil, err
		}
	}
	err := w.Close()
	return b.Bytes(), err
}

func gzipped(content []byte) []byte {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	_, _ = w.Write(content) // writing to a bytes.Buffer cannot fail
	_ = w.Close()
	return b.Bytes()
}

// buildDeb returns a Debian package with the files of tree and the systemd service.
func (r *release) buildDeb(arch string, tree fileTree) ([]byte, error) {
	tree, err := debianLayout(tree)
	if err != nil {
		return nil, err
	}
	dir := filepath.Join(r.workDir, "deb", arch)
	if err := tree.writeToDir(dir); err != nil {
		return nil, err
	}
	info := &nfpm.Info{
		Name: "weir", Version: r.version, Arch: arch, Section: "net", Priority: "optional", Maintainer: "The weir authors", MTime: r.modTime,
		Description: "stream records through a graph of programs, on one machine or many\n" +
			"A stage can be any Unix filter, an HTTP endpoint or a built-in step. There is no\n" +
			"broker: every node runs the same program, and the nodes elect their leader.",
		DisableGlobbing: true,
	}
	info.Depends = []string{"passwd"}
	info.Scripts = nfpm.Scripts{PostInstall: "postinst", PreRemove: "prerm", PostRemove: "postrm"}
	for _, name := range tree.sortedPaths() {
		c := &files.Content{Source: filepath.Join(dir, name), Destination: "/" + name, FileInfo: &files.ContentFileInfo{Mode: tree.fileMode(name)}}
		if name == environmentFilePath {
			// The programs that a pipeline runs inherit this file's variables, so users may put passwords into it.
			c.Type, c.FileInfo.Mode = files.TypeConfig, 0o640
		}
		info.Contents = append(info.Contents, c)
	}
	var b bytes.Buffer
	err = deb.Default.Package(nfpm.WithDefaults(info), &b)
	return b.Bytes(), err
}

// debianLayout moves the files to their Debian locations, and adds the systemd unit and its environment file.
func debianLayout(tree fileTree) (debian fileTree, err error) {
	debian = fileTree{}
	for name, content := range tree {
		if strings.HasPrefix(name, manDir) {
			name, content = name+".gz", gzipped(content)
		}
		debian["usr/"+strings.Replace(name, zshDir, "share/zsh/vendor-completions/", 1)] = content
	}
	if debian[systemdUnitPath], err = os.ReadFile("weir.service"); err != nil {
		return nil, err
	}
	debian[environmentFilePath], err = os.ReadFile("weir.env")
	return debian, err
}
