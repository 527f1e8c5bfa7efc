package admin

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"slices"
	"strings"
	"time"

	"weir/consensus"
	"weir/internal/proposal"
	"weir/node/api"
	"weir/node/names"
	"weir/topology"
)

// secretPrefix begins each secret, so that people and scanners know what they have found. 130 random bits follow.
const secretPrefix = "weir_"

// tokens creates, finds and revokes the tokens of the API. The log has only the hashes of their secrets.
type tokens struct{ proposer proposal.Proposer }

func (ts tokens) routes(t *api.Table) {
	api.Add(t, api.RightAdmin, "POST /v1/tokens", "Create a token", ts.create)
	api.Add(t, api.RightAdmin, "GET /v1/tokens", "List tokens", ts.list)
	api.Add(t, api.RightAdmin, "DELETE /v1/tokens/{name}", "Revoke a token", ts.revoke)
}

// find compares a secret with all tokens, each in constant time.
func (ts tokens) find(secret string) (found api.Token, ok bool) {
	hash := sha256.Sum256([]byte(secret))
	for _, t := range ts.proposer.Log.State().Tokens {
		if subtle.ConstantTimeCompare(t.Hash, hash[:]) == 1 {
			found, ok = shownToken(t), true
		}
	}
	return found, ok
}

// create makes a token. Only its answer has the secret.
func (ts tokens) create(ctx context.Context, in *struct{ Body api.NewToken }) (*api.Answer[api.Token], error) {
	asked := in.Body
	if err := topology.CheckName(asked.Name); err != nil {
		return nil, api.Invalid.Errorf("the name of the token: %v", err)
	}
	if _, taken := ts.proposer.Log.State().Token(asked.Name); taken {
		return nil, api.Misplaced.Errorf("there is a token %s already: choose another name, or revoke that token", asked.Name)
	}
	if asked.Pipeline != "" {
		if err := names.Pipeline(ts.proposer.Log.State(), asked.Pipeline); err != nil {
			return nil, err
		}
	}
	secret := secretPrefix + strings.ToLower(rand.Text())
	hash := sha256.Sum256([]byte(secret))
	t := consensus.Token{Name: asked.Name, Hash: hash[:], Can: string(asked.Can), Pipeline: asked.Pipeline, CreatedMS: time.Now().UnixMilli()}
	if asked.TTLMS > 0 {
		t.ExpiresMS = t.CreatedMS + asked.TTLMS
	}
	made := shownToken(t)
	made.Secret = secret
	return api.Reply(made, ts.proposer.Propose(ctx, consensus.Grant(t), func(s *consensus.State) bool { return slices.ContainsFunc(s.Tokens, t.Same) }))
}

func (ts tokens) list(context.Context, *struct{}) (*api.Answer[api.Tokens], error) {
	list := api.Tokens{Tokens: []api.Token{}}
	for _, t := range ts.proposer.Log.State().Tokens {
		list.Tokens = append(list.Tokens, shownToken(t))
	}
	return api.Reply(list, nil)
}

type tokenName struct {
	Name string `path:"name"`
}

func (ts tokens) revoke(ctx context.Context, in *tokenName) (*struct{}, error) {
	t, known := ts.proposer.Log.State().Token(in.Name)
	if !known { // the error leaves the name out: the caller may have given a secret in its place
		return nil, api.NotFound.Errorf("no token has that name: weir token list shows the names")
	}
	return nil, ts.proposer.Propose(ctx, consensus.Revoke(t), func(s *consensus.State) bool { return !slices.ContainsFunc(s.Tokens, t.Same) })
}

func shownToken(t consensus.Token) api.Token {
	return api.Token{Name: t.Name, Can: api.Right(t.Can), Pipeline: t.Pipeline, CreatedMS: t.CreatedMS, ExpiresMS: t.ExpiresMS}
}
