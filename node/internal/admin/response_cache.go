package admin

// This file is the server side of `weir apply --forget`. A role with `remember` caches the responses of its program or
// endpoint, and --forget deletes them so that they are requested again. In URLs, messages and exported names, the cached
// responses are called "answers".

import (
	"context"
	"encoding/hex"

	"weir/node/api"
)

// clearCacheParams selects the cached responses to delete.
type clearCacheParams struct {
	Pipeline string `path:"pipeline"`
	Role     string `query:"role" required:"true"`
	// Decider is an optional fingerprint of the role: a hash, in hex, of the program that determines its responses. It finds
	// the responses that were cached under an earlier name of the role.
	Decider string `query:"decider" pattern:"^([0-9a-f]{32})?$" doc:"a digest of the role's program, whose responses are deleted too, in case the role was renamed"`
}

// clearResponseCache serves DELETE /v1/pipelines/{pipeline}/answers. It deletes the responses that are cached under the
// role's name, and those cached under the optional fingerprint. Its result, an api.Answer, is just the HTTP reply.
func (a *Admin) clearResponseCache(ctx context.Context, in *clearCacheParams) (*api.Answer[struct{}], error) {
	var fingerprints [][16]byte
	if digest, _ := hex.DecodeString(in.Decider); len(digest) == 16 {
		fingerprints = append(fingerprints, [16]byte(digest))
	}
	ctx, cancel := context.WithTimeout(ctx, resetTimeout) // the same limit as for deleting a pipeline's files
	defer cancel()
	if err := a.cfg.Runner.ResponseCache.Forget(ctx, in.Pipeline, in.Role, fingerprints...); err != nil {
		return nil, api.Conflict.Errorf("the responses of role %s were not deleted, since their store does not respond: %v", in.Role, err)
	}
	return api.Reply(struct{}{}, nil)
}
