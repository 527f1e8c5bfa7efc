package filerun

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"

	"weir/internal/record/fileref"
	"weir/internal/ship/largefile"
	"weir/stream"
)

// Limits on what one run of a program leaves in $WEIR_OUTPUT.
const (
	// maxOutputFiles bounds the memory for their list. An hour of video has fewer frames.
	maxOutputFiles = 250_000
	// maxOutputNameBytes limits a relative path, which must fit into the headers of a record.
	maxOutputNameBytes = 1 << 10
)

// outputEntry is a file in $WEIR_OUTPUT.
type outputEntry struct {
	name       string // relative path
	isLarge    bool   // above record-max
	attributes fileref.Attributes
}

// EmitOutputs emits what a successful process has produced.
func (run *Run) EmitOutputs(ctx context.Context, stdout []byte, em stream.Emitter) error {
	r := run.record
	if run.outputDir != "" {
		return run.emitOutputDir(ctx, em)
	}
	if len(stdout) == 0 {
		if err := run.checkForDiscardedWork(ctx); err != nil {
			return err
		}
	}
	switch {
	case !r.IsFile():
		return run.files.EmitLines(ctx, stdout, nil, r, em)
	case run.spilled.Path == "":
		return em.Emit(ctx, stream.Out{Body: stdout, Key: r.Key, Header: r.Header})
	}
	refs, err := run.publish(ctx, em, []largefile.Output{run.spilled})
	if err != nil {
		return err
	}
	header := maps.Clone(r.Header)
	header[fileref.Header] = refs[0].String()
	return em.Emit(ctx, stream.Out{Body: refs[0].Body(), Key: r.Key, Header: header})
}

// publish returns references to outputs above record-max.
func (run *Run) publish(ctx context.Context, em stream.Emitter, outputs []largefile.Output) (refs []fileref.Ref, err error) {
	if len(outputs) == 0 {
		return nil, nil
	}
	if retainer, ok := em.(fileref.Retainer); ok {
		refs, err = run.workspace.Publish(ctx, retainer, outputs)
	} else { // as in the simulator
		err = stream.Poison(errors.New("this role cannot send it"))
	}
	if stream.IsPoison(err) {
		err = fmt.Errorf("%s: an output exceeds record-max: %w", run.files.Name, err)
	}
	return refs, err
}

// emitOutputDir emits each file in $WEIR_OUTPUT. It checks all of them first, so that a failure leaves nothing downstream.
func (run *Run) emitOutputDir(ctx context.Context, em stream.Emitter) error {
	entries, err := listOutputDir(run.outputDir, int64(run.files.maxFileBytes()))
	if err != nil {
		return stream.Poison(fmt.Errorf("%s: %w", run.files.Name, err))
	}
	if len(entries) == 0 {
		if err := run.checkForDiscardedWork(ctx); err != nil {
			return err
		}
		run.files.noOutputWarning.Do(func() {
			run.files.StderrLog.Log.Warn("a program with output: files has succeeded without any output: write its results into $WEIR_OUTPUT",
				"input", cmp.Or(fileref.Describe(run.record.Header), "a line"))
		})
	}
	var large []largefile.Output
	for _, e := range entries {
		if e.isLarge {
			large = append(large, largefile.Output{Path: filepath.Join(run.outputDir, e.name)})
		}
	}
	refs, err := run.publish(ctx, em, large)
	if err != nil {
		return err
	}
	for _, e := range entries {
		out := stream.Out{Key: run.record.Key, Header: make(map[string]string)}
		maps.Copy(out.Header, run.record.Header)
		out.Header[stream.HeaderRecord], out.Header[fileref.HeaderName] = stream.RecordFile, e.name
		out.Header[fileref.HeaderDir] = cmp.Or(out.Header[fileref.HeaderDir], ".")
		if e.isLarge {
			out.Header[fileref.Header], out.Body, refs = refs[0].String(), refs[0].Body(), refs[1:]
		} else if out.Body, err = os.ReadFile(filepath.Join(run.outputDir, e.name)); err != nil {
			return err
		}
		out.Header[fileref.HeaderAttributes] = fileref.EncodeAttributes(e.attributes, out.Body)
		if err := em.Emit(ctx, out); err != nil {
			return err
		}
	}
	return nil
}

// listOutputDir lists the files below dir in lexical order, which gives them the same IDs on every attempt.
func listOutputDir(dir string, maxRecordBytes int64) (entries []outputEntry, err error) {
	err = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		name := strings.TrimPrefix(path, dir+"/")
		switch {
		case path == dir && (d == nil || !d.IsDir()):
			return errors.New("$WEIR_OUTPUT is no longer a directory: write the files into it")
		case err != nil, d.IsDir():
			return err
		case !d.Type().IsRegular():
			return fmt.Errorf("%q in $WEIR_OUTPUT is a link or a special file: leave only regular files and directories there", name)
		case len(name) > maxOutputNameBytes:
			return fmt.Errorf("the path %.60q... in $WEIR_OUTPUT has more than %d bytes: choose a shorter one", name, maxOutputNameBytes)
		case len(entries) == maxOutputFiles:
			return fmt.Errorf("$WEIR_OUTPUT has more than %d files: put them into an archive", maxOutputFiles)
		}
		f, err := os.Open(path) // Unlike a stat, this shows that the file is readable.
		if err != nil {
			return err
		}
		defer f.Close()
		info, err := f.Stat()
		if err == nil {
			entries = append(entries, outputEntry{name, info.Size() > maxRecordBytes, fileref.Attributes{Perm: info.Mode().Perm(), ModTime: info.ModTime()}})
		}
		return err
	})
	return entries, err
}

// outputDirProgress returns a number that changes whenever a file below dir is created or written.
func outputDirProgress(dir string) (sum int64) {
	_ = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil { // The running program may have removed the file.
			sum += info.Size() + info.ModTime().UnixNano()
		}
		return nil
	})
	return sum
}
