package rerun

import (
	"context"
	"time"

	"weir/node/api"
)

// LetterLister lists the dead letters of a cluster, newest first.
type LetterLister interface {
	List(context.Context, api.Pick) (api.Letters, error)
}

// WithKeptLetters returns the fingerprint of a pipeline that starts a new read history. The dead letters that exist
// already, such as those of a removed pipeline with the same name, are marked as kept.
func (f Fingerprint) WithKeptLetters(ctx context.Context, letters LetterLister) Fingerprint {
	list, _ := letters.List(ctx, api.Pick{Name: f.Pipeline, Limit: 1}) // A new name is an error only without dead letters.
	if len(list.Letters) > 0 {
		f.LettersKeptMS = list.Letters[0].TimeMS
	}
	if len(list.Silent) > 0 { // A node that did not respond may have newer ones.
		f.LettersKeptMS = max(f.LettersKeptMS, time.Now().UnixMilli())
	}
	return f
}
