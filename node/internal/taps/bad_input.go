package taps

import (
	"context"
	"hash/crc64"

	"weir/internal/connector/badinput"
	"weir/internal/failure/reasoncode"
	"weir/stream"
	"weir/stream/send"
)

// badInputStore returns the function that stores the input which a partition's reader skips, or nil if the pipeline has
// no place for dead letters.
//
// The dead letter is named after the sequence number at which the reader found the item, so a reader that finds it there
// again after a crash makes no second one. A reader of several files may find many items at one number, and the checksum
// tells those apart.
func (t *Reader) badInputStore(cfg send.SourceConfig, source *send.Source) badinput.Store {
	if t.StoreDeadLetter == nil {
		return nil
	}
	return func(ctx context.Context, reason error, data []byte) error {
		table := crc64.MakeTable(crc64.ECMA) // cached by the library
		sum := crc64.Update(crc64.Checksum([]byte(reason.Error()), table), table, data)
		record := stream.Record{ID: stream.ID{Source: cfg.ID, Gen: cfg.Gen, Seq: source.NextSeq(), Sum: sum}, Attempt: 1}
		record.Body = data
		return t.StoreDeadLetter(ctx, stream.Letter{
			Pipeline: t.Key.Pipeline, Role: t.Key.Role, Record: record,
			Reason: reason.Error(), Cause: reasoncode.Wrap(reasoncode.InvalidInput, reason),
		})
	}
}
