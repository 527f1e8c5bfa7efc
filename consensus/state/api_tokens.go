package state

import (
	"errors"
	"fmt"
	"slices"
)

// This file stores the tokens that grant access to the HTTP API over TCP. They are part of the replicated State, so
// every node can authenticate a request by itself.

// maxTokens is the maximum number of tokens in a cluster. It is small because a node compares the token of each request
// over TCP with all stored tokens.
const maxTokens = 256

// Token describes what a client may do if it presents the token's secret, a string that is unrelated to the cluster's
// secret. The Raft log holds only a hash of that string.
type Token struct {
	Name      string `json:"name"`
	Hash      []byte `json:"hash"`                 // SHA-256 of the secret
	Can       string `json:"can"`                  // permission that the token grants, such as "read"
	Pipeline  string `json:"pipeline,omitempty"`   // restricts it to one pipeline; "" means all
	CreatedMS int64  `json:"created_ms"`           // Unix milliseconds
	ExpiresMS int64  `json:"expires_ms,omitempty"` // 0 means that it never expires
}

// Grant returns the Raft command that adds a token. The command is rejected if a different token has the same name.
func Grant(t Token) Command { return Command{Version: commandVersion, Kind: kindGrantToken, Token: &t} }

// Revoke returns a command that removes a token. It matches by hash, so a newer token of the same name is unaffected.
func Revoke(t Token) Command {
	return Command{Version: commandVersion, Kind: kindRevokeToken, Token: &t}
}

// Token looks up a token by name.
func (s *State) Token(name string) (Token, bool) {
	i := slices.IndexFunc(s.Tokens, func(t Token) bool { return t.Name == name })
	if i < 0 {
		return Token{}, false
	}
	return s.Tokens[i], true
}

// Same reports whether two tokens have the same secret.
func (t Token) Same(other Token) bool { return slices.Equal(t.Hash, other.Hash) }

func (s *State) applyGrant(t *Token) error {
	if t == nil {
		return errors.New("create a token: none is named")
	}
	switch old, exists := s.Token(t.Name); {
	case exists && old.Same(*t):
		return nil // duplicate of a command that was already applied
	case exists:
		return fmt.Errorf("somebody has just created a token %s: choose another name", t.Name)
	case len(s.Tokens) >= maxTokens:
		return fmt.Errorf("the cluster has %d tokens, which is the limit: revoke one", maxTokens)
	}
	s.Tokens = append(slices.Clip(s.Tokens), *t) // Clip forces a copy, because earlier States share the slice.
	return nil
}

func (s *State) applyRevoke(t *Token) {
	if t != nil {
		s.Tokens = slices.DeleteFunc(slices.Clone(s.Tokens), t.Same)
	}
}
