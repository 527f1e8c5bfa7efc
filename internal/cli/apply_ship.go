package cli

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"weir/internal/exitcode"
	"weir/internal/pipefile"
	"weir/internal/ship"
	"weir/node/api"
	"weir/node/spec"
)

// hashesAsked is how many files one request asks about. Their hashes take a quarter of what a request may hold.
const hashesAsked = 4096

// packFiles makes f a pipeline for the nodes with --allow-exec. The bundle is nil if its roles need no files.
func packFiles(f *pipefile.File) (*ship.Bundle, error) {
	patterns, err := (*spec.File)(f).Ship()
	if err != nil || len(patterns) == 0 {
		return nil, err
	}
	b, err := ship.Pack(f.Dir, patterns)
	if err != nil {
		return nil, exitcode.Wrap(exitcode.Config, err)
	}
	f.Pipeline.Bundle = b.Hash
	return b, nil
}

// upload sends the node at addr those files of a bundle that it lacks. It returns when other nodes have them too.
func upload(cmd *cobra.Command, addr, pipeline string, b *ship.Bundle) error {
	var known []string
	for hashes := range slices.Chunk(b.FileHashes(), hashesAsked) {
		var has api.FileHashes
		if err := call(cmd.Context(), addr, api.Path("POST /v1/pipelines/%s/files/known", pipeline), api.FileHashes{Hashes: hashes}, &has); err != nil {
			return err
		}
		known = append(known, has.Hashes...)
	}
	kept, err := sendFiles(cmd.Context(), addr, pipeline, b, known)
	switch {
	case b.Err() != nil:
		return exitcode.Wrap(exitcode.Config, b.Err())
	case err != nil:
		return err
	case kept.Bundle != b.Hash:
		return exitcode.Errorf(exitcode.Unreachable, "the node has not confirmed the files: apply again")
	}
	for _, fault := range kept.Faults {
		fmt.Fprintf(cmd.ErrOrStderr(), "weir: %s\n", fault)
	}
	return nil
}

func sendFiles(ctx context.Context, addr, pipeline string, b *ship.Bundle, known []string) (kept api.Uploaded, err error) {
	body, w := io.Pipe()
	written := make(chan struct{})
	go func() { // ended by the Close of body
		defer close(written)
		_, err := b.WriteWithout(w, known)
		w.CloseWithError(err)
	}()
	kept, err = lastOf[api.Uploaded](ctx, addr, api.Path("POST /v1/pipelines/%s/files", pipeline), body)
	body.Close()
	<-written
	return kept, err
}
