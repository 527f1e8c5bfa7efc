package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"weir/internal/assemble"
	"weir/internal/failure/exitcode"
	"weir/internal/pipefile"
	"weir/internal/ship"
	"weir/internal/specfile"
	"weir/node/api"
)

// maxHashesPerRequest is how many files one request checks for presence on the node. That many hashes fill a quarter
// of the largest allowed request body.
const maxHashesPerRequest = 4096

// packBundle prepares f for "weir apply --ship". That command runs the pipeline on nodes that have no copy of the
// pipeline file, but were started with --allow-exec and so agree to run what they are sent. packBundle collects the
// programs and files that the roles need in a content-addressed bundle, and stores the bundle's hash in f. The bundle is
// nil if the roles need no files.
func packBundle(f *pipefile.File) (*ship.Bundle, error) {
	// Ship sends nothing yet. It embeds the role definitions in f.Pipeline, and returns the glob patterns of the files that
	// the roles need.
	assemble.ShipColumnTypes(f)
	patterns, err := (*specfile.File)(f).Ship()
	if err != nil {
		return nil, err
	}
	b, err := assemble.PackBundle(f, patterns)
	if err != nil {
		return nil, exitcode.Wrap(exitcode.Config, err)
	}
	if b != nil {
		f.Pipeline.Bundle = b.Hash
	}
	return b, nil
}

// stageRevision uploads the files of rev, if there are any, and waits until its shipped roles have loaded on a node. It uploads
// even if the pipeline is unchanged, because the nodes may have lost the files.
func stageRevision(cmd *cobra.Command, addr string, rev api.Revision, files *ship.Bundle) error {
	if files != nil {
		if err := uploadBundle(cmd, addr, rev.Pipeline.Name, files); err != nil {
			return err
		}
	}
	if !rev.Pipeline.Ships() {
		return nil
	}
	body, _ := json.Marshal(rev) // cannot fail for these types
	loaded, err := lastStreamedValue[api.Loaded](cmd.Context(), addr, api.Path("POST /v1/pipelines/%s/load", rev.Pipeline.Name), bytes.NewReader(body))
	if err == nil && loaded.Pipeline == "" {
		return exitcode.Errorf(exitcode.Unreachable, "the node has not confirmed that the new version loads: apply again")
	}
	return err
}

// uploadBundle sends the node at addr those files of b that it does not have yet. It returns once the node has passed
// them on to other nodes, and prints any problems with that to stderr.
func uploadBundle(cmd *cobra.Command, addr, pipeline string, b *ship.Bundle) error {
	for _, warning := range b.Warnings {
		fmt.Fprintf(cmd.ErrOrStderr(), "weir: warning: %s\n", warning)
	}
	var storedHashes []string
	for hashes := range slices.Chunk(b.FileHashes(), maxHashesPerRequest) {
		var resp api.FileHashes
		if err := callNode(cmd.Context(), addr, api.Path("POST /v1/pipelines/%s/files/known", pipeline), api.FileHashes{Hashes: hashes}, &resp); err != nil {
			return err
		}
		storedHashes = append(storedHashes, resp.Hashes...)
	}
	uploaded, err := streamBundle(cmd.Context(), addr, pipeline, b, storedHashes)
	switch {
	case b.Err() != nil:
		return exitcode.Wrap(exitcode.Config, b.Err())
	case err != nil:
		return err
	case uploaded.Bundle != b.Hash:
		return exitcode.Errorf(exitcode.Unreachable, "the node has not confirmed the files: apply again")
	}
	for _, problem := range uploaded.Faults { // one message for each node that should store the bundle but does not
		fmt.Fprintf(cmd.ErrOrStderr(), "weir: %s\n", problem)
	}
	return nil
}

// streamBundle streams b to the node at addr, leaving out the files whose hashes are in storedHashes.
func streamBundle(ctx context.Context, addr, pipeline string, b *ship.Bundle, storedHashes []string) (api.Uploaded, error) {
	return uploadToNode[api.Uploaded](ctx, addr, api.Path("POST /v1/pipelines/%s/files", pipeline), func(w io.Writer) error {
		return b.WriteUpload(w, storedHashes)
	})
}
