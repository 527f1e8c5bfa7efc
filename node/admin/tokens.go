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
	"weir/node/api"
	"weir/node/names"
	"weir/topology"
)

// secretPrefix begins each secret, so that people and scanners know what they have found. 130 random bits follow.
const secretPrefix = "weir_"

// TokenOf returns the token that has a secret, also an expired one. The time that it takes does not depend on the secret.
func (a *Admin) TokenOf(secret string) (found api.Token, ok bool) {
	hash := sha256.Sum256([]byte(secret))
	for _, t := range a.cfg.Consensus.State().Tokens {
		if subtle.ConstantTimeCompare(t.Hash, hash[:]) == 1 {
			found, ok = shownToken(t), true
		}
	}
	return found, ok
}

// createToken makes a token. Only its answer has the secret.
func (a *Admin) createToken(ctx context.Context, in *struct{ Body api.NewToken }) (*api.Answer[api.Token], error) {
	asked := in.Body
	if err := topology.CheckName(asked.Name); err != nil {
		return nil, api.Invalid.Errorf("the name of the token: %v", err)
	}
	if _, taken := a.cfg.Consensus.State().Token(asked.Name); taken {
		return nil, api.Misplaced.Errorf("there is a token %s already: choose another name, or revoke that token", asked.Name)
	}
	if asked.Pipeline != "" {
		if err := names.Pipeline(a.cfg.Consensus.State(), asked.Pipeline); err != nil {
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
	return api.Reply(made, a.propose(ctx, consensus.Grant(t), func(s *consensus.State) bool { return slices.ContainsFunc(s.Tokens, t.Same) }))
}

func (a *Admin) listTokens(context.Context, *struct{}) (*api.Answer[api.Tokens], error) {
	list := api.Tokens{Tokens: []api.Token{}}
	for _, t := range a.cfg.Consensus.State().Tokens {
		list.Tokens = append(list.Tokens, shownToken(t))
	}
	return api.Reply(list, nil)
}

type tokenName struct {
	Name string `path:"name"`
}

func (a *Admin) revokeToken(ctx context.Context, in *tokenName) (*struct{}, error) {
	t, known := a.cfg.Consensus.State().Token(in.Name)
	if !known { // the error leaves the name out: the caller may have given a secret in its place
		return nil, api.NotFound.Errorf("no token has that name: weir token list shows the names")
	}
	return nil, a.propose(ctx, consensus.Revoke(t), func(s *consensus.State) bool { return !slices.ContainsFunc(s.Tokens, t.Same) })
}

func shownToken(t consensus.Token) api.Token {
	return api.Token{Name: t.Name, Can: api.Right(t.Can), Pipeline: t.Pipeline, CreatedMS: t.CreatedMS, ExpiresMS: t.ExpiresMS}
}
