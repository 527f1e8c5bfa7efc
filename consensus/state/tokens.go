package state

import (
	"errors"
	"fmt"
	"slices"
)

// The tokens that open the HTTP API over TCP.

// tokensMax is how many tokens a cluster may have. Each request over TCP is compared with all of them.
const tokensMax = 256

// Token says what the holder of a secret may do. The log never has the secret.
type Token struct {
	Name      string `json:"name"`
	Hash      []byte `json:"hash"`                 // SHA-256 of the secret
	Can       string `json:"can"`                  // the name of a right of the API
	Pipeline  string `json:"pipeline,omitempty"`   // "" = all
	CreatedMS int64  `json:"created_ms"`           // Unix milliseconds
	ExpiresMS int64  `json:"expires_ms,omitempty"` // 0 = never
}

// Grant adds a token. It is refused if another token has that name.
func Grant(t Token) Command { return Command{Version: commandVersion, Kind: kindGrant, Token: &t} }

// Revoke removes a token. A later token of the same name stays.
func Revoke(t Token) Command { return Command{Version: commandVersion, Kind: kindRevoke, Token: &t} }

// Token returns the token of that name.
func (s *State) Token(name string) (Token, bool) {
	i := slices.IndexFunc(s.Tokens, func(t Token) bool { return t.Name == name })
	if i < 0 {
		return Token{}, false
	}
	return s.Tokens[i], true
}

// Same reports whether two tokens have one secret.
func (t Token) Same(other Token) bool { return slices.Equal(t.Hash, other.Hash) }

func (s *State) grant(t *Token) error {
	if t == nil {
		return errors.New("create a token: none is named")
	}
	switch old, taken := s.Token(t.Name); {
	case taken && old.Same(*t):
		return nil // the command comes again
	case taken:
		return fmt.Errorf("somebody has just created a token %s: choose another name", t.Name)
	case len(s.Tokens) >= tokensMax:
		return fmt.Errorf("the cluster has %d tokens, the most it holds: revoke one", tokensMax)
	}
	s.Tokens = append(slices.Clip(s.Tokens), *t)
	return nil
}

func (s *State) revoke(t *Token) {
	if t != nil {
		s.Tokens = slices.DeleteFunc(slices.Clone(s.Tokens), t.Same)
	}
}
