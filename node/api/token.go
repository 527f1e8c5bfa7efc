package api

import "slices"

// Right is a permission level of the HTTP API. Each route requires a right, and each token grants one. Every right
// includes all lower ones.
type Right string

// The rights, lowest first.
const (
	RightLook   Right = "look"   // see status, such as names and stats, but no data; needs no token
	RightRead   Right = "read"   // view the contents of records, jobs and logs
	RightSubmit Right = "submit" // submit records and jobs, and trigger runs of a scheduled pipeline
	RightAdmin  Right = "admin"  // change pipelines, nodes and tokens
)

// Rights lists the rights that a token can grant, lowest first.
var Rights = []Right{RightRead, RightSubmit, RightAdmin}

// Includes reports whether a client with right r also has the other right.
func (r Right) Includes(other Right) bool {
	// RightLook is not in Rights, so its index of -1 ranks it lowest.
	return slices.Index(Rights, r) >= slices.Index(Rights, other)
}

// TokenEnv is the environment variable from which a client takes the secret of its token. Tokens apply to requests over
// TCP, as opposed to those over the node's Unix socket.
const TokenEnv = "WEIR_TOKEN"

// NewToken is the request to create a token.
type NewToken struct {
	Name string `json:"name"`
	// Can is the right that the token grants.
	Can      Right  `json:"can" enum:"read,submit,admin" doc:"each permission includes those before it"`
	Pipeline string `json:"pipeline,omitempty" doc:"only for requests that name this pipeline"`
	TTLMS    int64  `json:"ttl_ms,omitempty" minimum:"0" maximum:"9223372036854" doc:"how long the token is valid; default: forever"`
}

// Token is a bearer token. It defines what the holder of its secret may do over TCP.
type Token struct {
	Name      string `json:"name"`
	Can       Right  `json:"can"` // the right that the token grants
	Pipeline  string `json:"pipeline,omitempty"`
	CreatedMS int64  `json:"created_ms"`
	ExpiresMS int64  `json:"expires_ms,omitempty"`
	Secret    string `json:"secret,omitempty" doc:"only in the response that creates the token"`
}

// Tokens is a list of tokens, oldest first.
type Tokens struct {
	Tokens []Token `json:"tokens"`
}
