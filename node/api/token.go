package api

import "slices"

// Right is what a caller must be allowed to do. Each right includes those before it.
type Right string

// The rights.
const (
	RightLook   Right = "look"   // see names and figures: everybody may
	RightRead   Right = "read"   // see what records, jobs and logs contain
	RightSubmit Right = "submit" // give a pipeline work
	RightAdmin  Right = "admin"  // change pipelines, nodes and tokens
)

// Rights are those that a token may have, the least first.
var Rights = []Right{RightRead, RightSubmit, RightAdmin}

// Includes reports whether a caller with this right has the other right too.
func (r Right) Includes(other Right) bool {
	return slices.Index(Rights, r) >= slices.Index(Rights, other)
}

// TokenEnv is the environment variable whose secret a client sends over TCP.
const TokenEnv = "WEIR_TOKEN"

// NewToken asks for a token.
type NewToken struct {
	Name     string `json:"name"`
	Can      Right  `json:"can" enum:"read,submit,admin" doc:"each right includes those before it"`
	Pipeline string `json:"pipeline,omitempty" doc:"only for requests that name this pipeline"`
	TTLMS    int64  `json:"ttl_ms,omitempty" minimum:"0" maximum:"9223372036854" doc:"how long the token is valid; default: for ever"`
}

// Token says what the holder of a secret may do over TCP.
type Token struct {
	Name      string `json:"name"`
	Can       Right  `json:"can"`
	Pipeline  string `json:"pipeline,omitempty"`
	CreatedMS int64  `json:"created_ms"`
	ExpiresMS int64  `json:"expires_ms,omitempty"`
	Secret    string `json:"secret,omitempty" doc:"only in the answer that creates the token"`
}

// Tokens is a list, the oldest first.
type Tokens struct {
	Tokens []Token `json:"tokens"`
}
