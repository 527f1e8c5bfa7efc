package admin

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"slices"
	"strings"
	"time"

	"weir/consensus/state"
	"weir/node/api"
	"weir/node/internal/names"
	"weir/node/internal/proposal"
	"weir/topology"
)

// secretPrefix starts every token secret, so that people and secret scanners can recognize one. It is followed by 130
// random bits.
const secretPrefix = "weir_"

// tokenStore creates, looks up and revokes the bearer tokens of the HTTP API. Tokens are part of the replicated state,
// so each node can verify them locally. Only the SHA-256 hash of a secret is stored. proposer submits changes through
// Raft, and proposer.Log.State returns this node's copy of the state.
type tokenStore struct{ proposer proposal.Proposer }

// addRoutes registers the token routes.
func (ts tokenStore) addRoutes(t *api.Table) {
	api.Add(t, api.RightLook, "GET /v1/token", "Show the token of this request", ts.showOwn)
	api.Add(t, api.RightAdmin, "POST /v1/tokens", "Create a token", ts.create)
	api.Add(t, api.RightAdmin, "GET /v1/tokens", "List tokens", ts.list)
	api.Add(t, api.RightAdmin, "DELETE /v1/tokens/{name}", "Revoke a token", ts.revoke)
}

// findBySecret returns the token with the given secret. To resist timing attacks, it always compares all tokens, each
// in constant time.
func (ts tokenStore) findBySecret(secret string) (found api.Token, ok bool) {
	hash := sha256.Sum256([]byte(secret))
	for _, t := range ts.proposer.Log.State().Tokens {
		if subtle.ConstantTimeCompare(t.Hash, hash[:]) == 1 {
			found, ok = toAPIToken(t), true
		}
	}
	return found, ok
}

type ownTokenParams struct {
	Authorization string `header:"Authorization" hidden:"true"`
}

// showOwn serves GET /v1/token, from which a client such as the web page learns what its token permits. The route has
// the lowest permission level, because the others reject a token for one pipeline.
func (ts tokenStore) showOwn(_ context.Context, in *ownTokenParams) (*api.Answer[api.Token], error) {
	_, secret, _ := strings.Cut(in.Authorization, " ")
	t, known := ts.findBySecret(secret)
	if !known {
		return nil, api.Unauthorized.Errorf("this request has no token: send one as Authorization: Bearer TOKEN")
	}
	return api.Reply(t, nil)
}

// create serves POST /v1/tokens. Its response is the only place where the secret ever appears.
func (ts tokenStore) create(ctx context.Context, in *struct{ Body api.NewToken }) (*api.Answer[api.Token], error) {
	req := in.Body
	if err := topology.CheckName(req.Name); err != nil {
		return nil, api.Invalid.Errorf("the name of the token: %v", err)
	}
	if _, exists := ts.proposer.Log.State().Token(req.Name); exists {
		// api.Misplaced is the error class with the status 409 Conflict.
		return nil, api.Misplaced.Errorf("token %s already exists: choose another name, or revoke that token", req.Name)
	}
	if req.Pipeline != "" {
		if err := names.Pipeline(ts.proposer.Log.State(), req.Pipeline); err != nil { // fails if there is no such pipeline
			return nil, err
		}
	}
	secret := secretPrefix + strings.ToLower(rand.Text())
	hash := sha256.Sum256([]byte(secret))
	// Can is the token's permission level.
	t := state.Token{Name: req.Name, Hash: hash[:], Can: string(req.Can), Pipeline: req.Pipeline, CreatedMS: time.Now().UnixMilli()}
	if req.TTLMS > 0 {
		t.ExpiresMS = t.CreatedMS + req.TTLMS
	}
	created := toAPIToken(t)
	created.Secret = secret
	// Propose the Raft command that adds the token, and wait until the local state has a token with the same secret. If
	// that succeeds, api.Reply wraps created in an api.Answer, the type of all HTTP responses with a body.
	return api.Reply(created, ts.proposer.Propose(ctx, state.Grant(t), func(s *state.State) bool { return slices.ContainsFunc(s.Tokens, t.Same) }))
}

// list serves GET /v1/tokens.
func (ts tokenStore) list(context.Context, *struct{}) (*api.Answer[api.Tokens], error) {
	list := api.Tokens{Tokens: []api.Token{}}
	for _, t := range ts.proposer.Log.State().Tokens {
		list.Tokens = append(list.Tokens, toAPIToken(t))
	}
	return api.Reply(list, nil)
}

type revokeParams struct {
	Name string `path:"name"`
}

// revoke serves DELETE /v1/tokens/{name}.
func (ts tokenStore) revoke(ctx context.Context, in *revokeParams) (*struct{}, error) {
	t, known := ts.proposer.Log.State().Token(in.Name)
	if !known { // omit the name from the error, in case the caller passed a secret by mistake
		return nil, api.NotFound.Errorf("no token has that name: weir token list shows the names")
	}
	return nil, ts.proposer.Propose(ctx, state.Revoke(t), func(s *state.State) bool { return !slices.ContainsFunc(s.Tokens, t.Same) })
}

// toAPIToken converts a stored token to its API form, which omits the hash.
func toAPIToken(t state.Token) api.Token {
	return api.Token{Name: t.Name, Can: api.Right(t.Can), Pipeline: t.Pipeline, CreatedMS: t.CreatedMS, ExpiresMS: t.ExpiresMS}
}
