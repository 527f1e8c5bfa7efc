package fullbackup

// Taps and sinks keep files on their node that complete the Raft log, such as long read histories and the table of files.
// Each connector declares them as a connector.NodeDir. They are copied just after the log's state was read, so they are at
// most as far ahead of it as after a crash.
//
// A section is named PIPELINE/ROLE/NODE/DIRECTORY/PATH. The rows of a table have no PATH.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"

	"weir/internal/backupfile"
	"weir/internal/connector"
	"weir/internal/connector/filetable"
	"weir/internal/roleconfig"
	"weir/topology"
)

// copyNodeFiles copies the files that the taps and sinks of some pipelines have on this node to p.files.
func (p *participant) copyNodeFiles(ctx context.Context, pipelines []string) error {
	if p.files.dir = p.cfg.DataDir; p.files.dir == "" {
		return nil
	}
	s := p.cfg.Consensus.State()
	self, _ := s.Node(p.cfg.Self)
	for _, name := range pipelines {
		pipeline, _ := s.Pipeline(name)
		var errs []error
		for _, r := range pipeline.Roles {
			if r.Kind != topology.KindTap && r.Kind != topology.KindSink {
				continue
			}
			key := roleconfig.Key{Pipeline: name, Role: r.Name}
			if pipeline.ServedBy(self, r.Name) { // A role with a schedule may not have run since the last restore.
				errs = append(errs, p.fetchRestoredFiles(ctx, key))
			}
			errs = append(errs, p.copyFilesOf(key))
		}
		errs = append(errs, p.copyFilesOf(roleconfig.Key{Pipeline: name, Role: filetable.AllSinks}))
		if err := cmp.Or(errs...); err != nil {
			return fmt.Errorf("copy the lists of files of pipeline %s: %w", name, err)
		}
	}
	return nil
}

func (p *participant) copyFilesOf(key roleconfig.Key) (err error) {
	for _, dir := range p.cfg.NodeDirs {
		section := path.Join(key.Pipeline, key.Role, string(p.cfg.Self), dir.Name)
		if dir == connector.FileTables {
			err = p.files.add(backupfile.KindNodeFile, section, func(w io.Writer) error { return p.table(key).Export(key.Role, w) })
		} else if dir.InBackup {
			err = addTree(p.files.add, section, p.roleDir(dir.Name, key))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *Service) table(key roleconfig.Key) *filetable.Table {
	return filetable.New(s.cfg.TableDir, key.Pipeline, "")
}

func (s *Service) roleDir(dir string, key roleconfig.Key) string {
	return filepath.Join(s.cfg.DataDir, dir, key.Pipeline, key.Role)
}

// addTree adds a section for each file below root, whose name is prefix and the file's relative path.
func addTree(add addSection, prefix, root string) error {
	return fs.WalkDir(os.DirFS(root), ".", func(name string, entry fs.DirEntry, err error) error {
		var f *os.File
		if err == nil && entry.Type().IsRegular() {
			f, err = os.Open(filepath.Join(root, name))
		}
		if errors.Is(err, fs.ErrNotExist) { // The role has no files, or has just deleted this one.
			return nil
		} else if f == nil {
			return err
		}
		defer f.Close()
		return add(backupfile.KindNodeFile, path.Join(prefix, name), copyFrom(f))
	})
}

// fileSpool holds sections in a temporary file, since their sources change again before they are exported.
type fileSpool struct {
	dir      string
	file     *os.File // nil until the first write
	size     int64
	sections []spooledSection
}

type spooledSection struct {
	backupfile.Section
	content io.Reader
}

func (s *fileSpool) Write(p []byte) (n int, err error) {
	if s.file == nil {
		if s.file, err = os.CreateTemp(s.dir, ".backup-"); err != nil {
			return 0, err
		}
		_ = os.Remove(s.file.Name()) // The open file stays usable, and a crash leaves nothing behind.
	}
	n, err = s.file.Write(p)
	s.size += int64(n)
	return n, err
}

// add is an addSection that omits empty sections.
func (s *fileSpool) add(kind backupfile.Kind, name string, fill func(io.Writer) error) error {
	start := s.size
	err := fill(s)
	if s.size > start {
		content := io.NewSectionReader(s.file, start, s.size-start)
		s.sections = append(s.sections, spooledSection{backupfile.Section{Kind: kind, Name: name}, content})
	}
	return err
}

func (s *fileSpool) export(add addSection) error {
	for _, section := range s.sections {
		if err := add(section.Kind, section.Name, copyFrom(section.content)); err != nil {
			return err
		}
	}
	return nil
}

func (s *fileSpool) close() { _ = s.file.Close() } // fails only if there is no file
