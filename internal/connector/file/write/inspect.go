package write

// This file compares the records that the file sinks keep of their output with what is on the disk. It takes no lock and
// modifies nothing, so it also serves a preview. A file that a killed sink has yet to publish does not count as missing.

import (
	"cmp"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/zeebo/xxh3"

	"weir/internal/connector"
	"weir/internal/connector/file/diskio"
	"weir/internal/connector/fileseries"
)

// Inspect describes the files of the output.
func (o Output) Inspect() (connector.WrittenFiles, error) {
	switch {
	case o.isPartitioned():
		return inspectPartitioned(o.Template, o.Pipeline)
	case o.isRotating():
		return inspectSeries(o.Template, o.Pipeline)
	}
	return inspectFile(o.Template)
}

// inspectFile describes the output of a sink with a single file.
func inspectFile(path string) (written connector.WrittenFiles, _ error) {
	info, statErr := os.Stat(path)
	if statErr == nil && !info.Mode().IsRegular() {
		return connector.WrittenFiles{HasRecord: true}, nil
	} else if statErr == nil {
		written.HasRecord, written.Bytes = true, info.Size()
	}
	target, _ := filepath.EvalSymlinks(path) // fails if the file is missing
	j := newJournal(diskio.OS{}, cmp.Or(target, path))
	if !(diskio.OS{}).Exists(j.path) {
		return written, nil
	}
	written.JournalDigest = digestOfFile(j.path)
	defer j.close() // The journal is only read.
	_, lastEntry, confirmedBytes, err := j.replay()
	// A crash may leave the last entry without its text, and the sink then discards that entry.
	if lastEntry != nil && lastEntry.dataLen == 0 {
		confirmedBytes = lastEntry.endOffset
	}
	if statErr != nil || written.Bytes < confirmedBytes {
		written.Missing = []string{path}
	}
	return written, err
}

// inspectSeries describes the output of a sink with rotating files.
func inspectSeries(template, pipeline string) (connector.WrittenFiles, error) {
	dir, series := fileseries.Series{Name: template}.Split()
	list := newWrittenFileList(diskio.OS{}, dir, series.Name, sinkRemovalInfo{pipeline: pipeline})
	return list.inspect(func(name string) string { return name })
}

// inspectPartitioned describes the output of a sink that OpenPartitioned returns.
func inspectPartitioned(template, pipeline string) (connector.WrittenFiles, error) {
	if info, err := os.Stat(template); err == nil && !info.Mode().IsRegular() {
		return connector.WrittenFiles{HasRecord: true}, nil
	}
	dir, relName := splitTemplate(fileseries.Series{Name: template})
	m, series := &manifest{disk: diskio.OS{}, path: filepath.Join(dir, manifestName(relName))}, fileseries.Series{Name: relName}
	if err := m.read(); err != nil {
		return connector.WrittenFiles{}, err
	}
	numberOf, pending := series.Numbers(), make(map[string]string)
	for i, file := range m.Pending {
		pending[file.Name] = filepath.Base(m.stagedPath(m.Commit, i))
	}
	list := newWrittenFileList(diskio.OS{}, dir, relName, sinkRemovalInfo{pipeline: pipeline})
	written, err := list.inspect(func(name string) string {
		isCommitted := m.Files[xxh3.HashString(name)] || m.Files == nil && m.Commit > 0
		if series.Numbered() {
			isCommitted = numberOf(name) <= m.Number
		}
		candidates := []string{name, pending[name]}
		if m.Hidden[name] {
			candidates = []string{m.hiddenName(name), pending[m.hiddenName(name)], name}
		}
		if i := slices.IndexFunc(candidates, func(c string) bool { return c != "" && m.disk.Exists(filepath.Join(dir, c)) }); i >= 0 {
			return candidates[i]
		} else if isCommitted {
			return name
		}
		return ""
	})
	if !series.Numbered() {
		written.JournalDigest = digestOfFile(m.path)
	}
	return written, err
}

// digestOfFile returns a hash of a small file, or 0 if it cannot be read.
func digestOfFile(path string) uint64 {
	content, err := os.ReadFile(path)
	if err != nil {
		return 0
	}
	return xxh3.Hash(content)
}

// inspect checks the listed files of the pipeline. storedName returns the name under which one must exist, or "" if the sink
// has not committed it.
func (l *writtenFileList) inspect(storedName func(name string) string) (connector.WrittenFiles, error) {
	files, err := l.load()
	written := connector.WrittenFiles{HasRecord: files != nil}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		stored := storedName(name)
		if owner := files[name].pipeline; stored == "" || owner != l.pipeline && owner != "" {
			continue
		}
		if info, err := os.Stat(filepath.Join(l.dir, stored)); err == nil {
			written.Bytes += info.Size()
		} else {
			written.Missing = append(written.Missing, filepath.Join(l.dir, name))
		}
	}
	return written, err
}
