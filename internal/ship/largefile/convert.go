package largefile

import (
	"context"

	"weir/stream"
)

// HandleConverted calls handle with copies of the records of b, in which convert has put the content of files. It nacks the
// records for which convert fails. The inlet keeps the originals, which is what a dead letter stores.
func HandleConverted(ctx context.Context, b *stream.Batch, handle func(context.Context, *stream.Batch) error,
	convert func(i int, r *stream.Record) error) error {
	control := &subsetControl{BatchControl: b.BatchControl}
	converted := &stream.Batch{Records: make([]stream.Record, 0, len(b.Records)), BatchControl: control}
	for i, r := range b.Records {
		if err := convert(i, &r); err != nil {
			b.Nack(i, err)
			continue
		}
		converted.Records, control.indexes = append(converted.Records, r), append(control.indexes, i)
	}
	switch converted.Len() {
	case 0:
		return nil
	case b.Len():
		converted.BatchControl = b.BatchControl
	}
	return handle(ctx, converted)
}

// subsetControl controls a batch that has only some records of another.
type subsetControl struct {
	stream.BatchControl
	indexes []int // of each record in the other batch
}

func (s *subsetControl) To(i int) stream.Emitter { return s.BatchControl.To(s.indexes[i]) }
func (s *subsetControl) Nack(i int, err error)   { s.BatchControl.Nack(s.indexes[i], err) }
func (s *subsetControl) ReturnUnstarted(i int)   { s.BatchControl.ReturnUnstarted(s.indexes[i]) }
func (s *subsetControl) At(i int) string         { return s.BatchControl.At(s.indexes[i]) }

func (s *subsetControl) PoisonLine(ctx context.Context, i int, l stream.FailedLine) error {
	return s.BatchControl.PoisonLine(ctx, s.indexes[i], l)
}
