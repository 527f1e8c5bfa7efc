package write

// A run that replaces an output must not harm the output of the last good run, so it builds the new output beside the old:
//
//  1. PrepareStaging creates a hidden directory next to the directory of the sink's files, or else in it.
//  2. The unchanged sink writes there, under StagedTemplate, in as many runs as it takes.
//  3. PlanPublication lists the renames and removals that replace the old files and their journal by the new ones.
//  4. The caller stores that Publication, and applies it. After a crash, it applies it again.
//
// Nothing outside the hidden directory changes before step 4.

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"

	"weir/internal/base/atomicfile"
	"weir/internal/base/glob"
	"weir/internal/connector"
	"weir/internal/connector/file/diskio"
	"weir/internal/connector/fileseries"
)

// maxSymlinks is the longest chain of symbolic links that is followed, as in the kernel.
const maxSymlinks = 40

// An Output is the published output of a file sink on one node.
type Output struct {
	Template string // with {node} filled in
	Options  connector.SinkOptions
	// Pipeline is the name of the pipeline, and PreviousPipeline the one under which it has written the files.
	Pipeline, PreviousPipeline string
	PipelineDir                string // the directory of the pipeline file
	// IsScratch selects the hidden directory of a run without a data directory, which no other run continues.
	IsScratch bool
}

// outputLayout says where the files of an Output are.
type outputLayout struct {
	dir          string
	series       fileseries.Series // the template, relative to dir or stagingDir
	hasFixedName bool
	// hiddenDir is the hidden directory, which is or contains stagingDir.
	hiddenDir, stagingDir string
	// siblingDir is the preferred hiddenDir, and siblingStagingDir the stagingDir in it. Both are "" if there is none.
	siblingDir, siblingStagingDir string
}

func (o Output) isPartitioned() bool { return o.Options.ProcessesEachLine(o.Template) }
func (o Output) isRotating() bool {
	return !o.isPartitioned() && o.Options.Series(o.Template).Rotates()
}

func (o Output) layout() outputLayout { return o.layoutFor(!o.isPartitioned() && !o.isRotating()) }

// layoutFor returns the layout of a sink that takes its placeholders for plain text, or of one that does not.
func (o Output) layoutFor(isPlainText bool) (l outputLayout) {
	full := fileseries.Series{Name: o.Template}
	if l.hasFixedName = full.Prefix() == o.Template || isPlainText; l.hasFixedName {
		path := followLinks(o.Template)
		l.dir, l.series.Name = filepath.Dir(path), filepath.Base(path)
	} else {
		l.dir, l.series = full.Split()
	}
	extension := ".next"
	if o.IsScratch {
		extension = ".once.next"
	}
	hiddenName := func(template string) string {
		return fmt.Sprintf(".weir.%016x%s", xxh3.HashString(template), extension)
	}
	l.hiddenDir = filepath.Join(l.dir, hiddenName(l.series.Name))
	l.stagingDir = l.hiddenDir
	// Some readers, such as DuckDB with out/**/*.parquet, enter hidden directories. So prefer a place outside the table's root,
	// which is above its key=value directories, unless that would leave the pipeline's directory.
	root := l.dir
	for strings.Contains(filepath.Base(root), "=") {
		root = filepath.Dir(root)
	}
	if fromRoot, err := filepath.Rel(root, o.PipelineDir); err != nil || filepath.IsLocal(fromRoot) {
		return l
	}
	fromParent, _ := filepath.Rel(filepath.Dir(root), l.dir) // Both paths are absolute.
	l.siblingDir = filepath.Join(filepath.Dir(root), hiddenName(filepath.Join(fromParent, l.series.Name)))
	if l.siblingStagingDir = filepath.Join(l.siblingDir, fromParent); diskio.IsDirectory(l.siblingDir) {
		l.hiddenDir, l.stagingDir = l.siblingDir, l.siblingStagingDir
	}
	return l
}

// followLinks returns the file to which a symbolic link leads, even if that does not exist.
func followLinks(path string) string {
	for range maxSymlinks {
		target, err := os.Readlink(path)
		if err != nil {
			break // The path is not a link.
		}
		if dir, err := filepath.EvalSymlinks(filepath.Dir(path)); err == nil && !filepath.IsAbs(target) {
			target = filepath.Join(dir, target)
		}
		path = target
	}
	return path
}

// StagedTemplate returns the template under which the sink writes while it is staged.
func (o Output) StagedTemplate() string {
	l := o.layout()
	return filepath.Join(l.stagingDir, l.series.Name)
}

// staged returns the output that the sink writes while it is staged.
func (o Output) staged() Output {
	o.Template = o.StagedTemplate()
	return o
}

// lockName returns the name of the file by which a sink locks its output.
func (o Output) lockName(l outputLayout) string {
	switch {
	case o.isPartitioned():
		return strings.TrimSuffix(manifestName(l.series.Name), ".seen") + ".lock"
	case o.isRotating():
		return seriesPrefix(l.series) + ".lock"
	}
	return l.series.Name
}

// Lock keeps other runs from writing the published output until the result is closed.
func (o Output) Lock() (io.Closer, error) {
	l := o.layout()
	path := filepath.Join(l.dir, o.lockName(l))
	if o.isPartitioned() || o.isRotating() {
		return diskio.LockSeries(diskio.OS{}, strings.TrimSuffix(path, ".lock"), o.Template)
	}
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return io.NopCloser(nil), nil
	} else if err != nil {
		return nil, diskio.NewDiskError(path, err)
	}
	file := diskio.FileOf(f)
	if err := file.Lock(); err != nil {
		_ = f.Close() // Nothing was written.
		return nil, err
	}
	return file, nil
}

// IsStaged reports whether the hidden directory exists.
func (o Output) IsStaged() bool { return diskio.IsDirectory(o.layout().stagingDir) }

// PrepareStaging creates an empty hidden directory. Only its owner can enter it, because the new files get the
// permissions of the old ones only when they are published.
func (o Output) PrepareStaging() error {
	if err := o.DiscardStaging(); err != nil { // A crash may have left it without stagingDir.
		return err
	}
	l := o.layout()
	if err := (diskio.OS{}).MkdirAll(l.dir); err != nil {
		return err
	}
	// A rename would get past the protection of a file that its owner has made read-only.
	if path := filepath.Join(l.dir, l.series.Name); l.hasFixedName && unix.Access(path, unix.W_OK) == syscall.EACCES {
		return &fs.PathError{Op: "open", Path: path, Err: syscall.EACCES}
	}
	// Made among the files, the directory inherits their group and default ACL. It can leave only if files can be moved back.
	if err := os.Mkdir(l.hiddenDir, 0o700); err != nil {
		return err
	}
	if l.siblingDir != "" && os.Rename(l.hiddenDir, l.siblingDir) == nil {
		l = o.layout()
	}
	err := atomicfile.SyncDir(l.dir)
	if err == nil {
		err = atomicfile.SyncParent(l.hiddenDir)
	}
	if err == nil {
		err = diskio.OS{}.MkdirAll(l.stagingDir)
	}
	if err != nil || l.hasFixedName || !l.series.Numbered() {
		return err
	}
	// A link to each file of others makes the sink skip its number, as it would in place.
	own, _, err := o.publishedFiles(l)
	for _, name := range matchingFiles(l.dir, l.series) {
		if _, isOwn := own[name]; !isOwn && err == nil {
			link := filepath.Join(l.stagingDir, name)
			err = diskio.OS{}.MkdirAll(filepath.Dir(link))
			if err == nil {
				err = os.Symlink(filepath.Join(l.dir, name), link)
			}
		}
	}
	return err
}

// publishedFiles returns the offset from which each file of the pipeline is its own, and the listed files of other pipelines.
func (o Output) publishedFiles(l outputLayout) (own map[string]int64, others map[string]fileOwnership, err error) {
	own = make(map[string]int64)
	if !o.isPartitioned() && !o.isRotating() {
		own[l.series.Name], err = o.singleFileOwnedFrom(filepath.Join(l.dir, l.series.Name))
		return own, nil, err
	}
	list := newWrittenFileList(diskio.OS{}, l.dir, l.series.Name, sinkRemovalInfo{})
	listed, err := list.load()
	if listed == nil && err == nil {
		own = o.inferPublishedFiles(l)
	}
	others = make(map[string]fileOwnership)
	for name, file := range listed {
		switch {
		case slices.Contains([]string{"", o.Pipeline, o.PreviousPipeline}, file.pipeline):
			own[name] = file.ownedFrom
		case l.hasFixedName:
			own[name] = mixedOwnership
		default:
			others[name] = file
		}
	}
	if _, isListed := own[l.series.Name]; l.hasFixedName && !isListed {
		own[l.series.Name] = 0 // Any first run replaces the file that the user has named.
	}
	return own, others, err
}

// singleFileOwnedFrom returns fileSink.ownedFrom. A file without a journal counts as the sink's own, as in a first run.
func (o Output) singleFileOwnedFrom(path string) (int64, error) {
	s := &fileSink{cfg: FileConfig{Path: path, pipeline: cmp.Or(o.PreviousPipeline, o.Pipeline)}, journal: newJournal(diskio.OS{}, path)}
	info, err := os.Stat(path)
	if err != nil || info.Size() == 0 || !(diskio.OS{}).Exists(s.journal.path) {
		return 0, nil
	}
	defer s.journal.close() // The journal is only read.
	ownedFrom, err := s.ownedFrom(info.Size())
	if len(s.journal.metadata) == 0 {
		return 0, err
	}
	return ownedFrom, err
}

// inferPublishedFiles covers the output of the releases that kept no list of written files.
func (o Output) inferPublishedFiles(l outputLayout) map[string]int64 {
	if o.isPartitioned() {
		s := partitionedFileSink{dir: l.dir, series: l.series, partitionedSink: &partitionedSink{manifest: publishedManifest(l)}}
		s.cfg.SinkOptions = o.Options
		return s.inferWrittenFiles()
	}
	j := &journal{disk: diskio.OS{}, path: filepath.Join(l.dir, seriesPrefix(l.series)+".seen")}
	s := rotatingSink{dir: l.dir, series: l.series, current: &fileSink{journal: j}}
	if (diskio.OS{}).Exists(j.path) {
		defer j.close()                          // The journal is only read.
		_, _, _, _ = j.replay()                  // A damaged journal names no files.
		_ = json.Unmarshal(j.metadata, &s.state) // Neither does one without metadata.
	}
	return s.inferWrittenFiles()
}

// publishedManifest returns the manifest of a partitioned sink, which is empty if it is missing or damaged.
func publishedManifest(l outputLayout) manifest {
	m := manifest{disk: diskio.OS{}, path: filepath.Join(l.dir, manifestName(l.series.Name))}
	_ = m.read()
	return m
}

// stateFiles returns the names of the journal or manifest in dir, and of the temporary files that belong to it.
func (o Output) stateFiles(l outputLayout, dir string) (names []string) {
	var paths []string
	switch {
	case o.isPartitioned():
		paths = glob.FindIn(dir, manifestName(l.series.Name)+"*")
	case o.isRotating():
		prefix := glob.Quote(seriesPrefix(l.series))
		paths = append(glob.FindIn(dir, prefix+".seen*"), glob.FindIn(dir, prefix+".[0-9]*")...)
	default:
		paths = glob.FindIn(dir, glob.Quote(journalPath(l.series.Name)))
	}
	for _, path := range paths {
		names = append(names, filepath.Base(path))
	}
	return names
}

// stagedFiles returns the sorted names of the regular files in the hidden directory, apart from the sink's own records.
func (o Output) stagedFiles(l outputLayout) (names []string, _ error) {
	records := append(o.stateFiles(l, l.stagingDir), o.lockName(l), writtenFileListName(l.series.Name), filepath.Base(l.storedPublicationPath()))
	err := filepath.WalkDir(l.stagingDir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		name, err := filepath.Rel(l.stagingDir, path)
		if name == l.series.Name || !l.hasFixedName && !slices.Contains(records, name) {
			names = append(names, name)
		}
		return err
	})
	slices.Sort(names)
	return names, err
}
