package assemble

// This file builds the converters of `records: table`, which give the rows of slices to roles that take JSON lines.

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"

	"weir/internal/connector/parquet"
	"weir/internal/connector/text"
	"weir/internal/failure/exitcode"
	"weir/internal/record/tableslice"
	"weir/stream"
	"weir/stream/datapath"
)

// convertedBlockBytes is the size at which a converter ends a block. Record IDs depend on it, so it must never change.
const convertedBlockBytes = 256 << 10

// addConverters makes the role's converters its companions. Under --join, the cluster assigns them like any step.
func (b *roleBuilder) addConverters() error {
	if b.plan.File().IsShipped() {
		return nil
	}
	for _, name := range b.plan.ConvertersOf(b.name) {
		// result.Name may have the form "pipeline/role". The converter gets the same prefix.
		converter, err := BuildRole(b.plan, strings.TrimSuffix(b.result.Name, b.name)+name, b.Env)
		if err != nil {
			return err
		}
		b.result.With = append(b.result.With, converter)
	}
	return nil
}

func (b *roleBuilder) buildConverter() {
	cfg := b.plan.StepConfig(b.name)
	c := sliceConverter{recordMax: cmp.Or(cfg.RecordMax, stream.RecordBytesMax), numbersRows: !cfg.Unnumbered && b.plan.ConvertsTapSlices(b.name)}
	c.text = text.WithSharedWarnings(b.plan.ConverterTextConfig(b.name))
	c.text.Log = b.Log
	if !cfg.OneToOne {
		c.blockBytes = min(convertedBlockBytes, c.recordMax)
	}
	b.result.Handler = stream.Each(c.convert)
	b.result.Sharing = datapath.Sharing{} // The lines of a slice are too many to relay from a helper.
}

// A sliceConverter emits the rows of each slice as a Parquet tap would. It forwards any other record.
type sliceConverter struct {
	recordMax   int
	blockBytes  int         // the most that a record of several lines has; 0 if each line is a record
	numbersRows bool        // add stream.HeaderAt
	text        text.Config // for the checks of values
}

func (c sliceConverter) convert(ctx context.Context, r stream.Record, e stream.Emitter) error {
	info, isSlice := tableslice.Of(r.Body, r.Header)
	if !isSlice {
		return e.Emit(ctx, stream.Out{Body: r.Body, Key: r.Key, Header: r.Header})
	}
	header := maps.Clone(r.Header)
	if delete(header, tableslice.Header); len(header) == 0 && !c.numbersRows {
		header = nil
	}
	var block []byte
	firstRow, nextRow := info.FirstRow, info.FirstRow
	emitBlock := func() error {
		if c.numbersRows {
			header[stream.HeaderAt] = fmt.Sprint(firstRow+1, " ", info.File)
		}
		err := e.Emit(ctx, stream.Out{Body: block[:len(block)-1], Header: header})
		block, firstRow = block[:0], nextRow
		return err
	}
	lines := bufio.NewScanner(newSliceReader(r.Body, info, c.text))
	lines.Buffer(make([]byte, min(bufio.MaxScanTokenSize, c.recordMax)), c.recordMax+1)
	for ; lines.Scan(); nextRow++ {
		if len(block) > 0 && len(block)+len(lines.Bytes()) > c.blockBytes {
			if err := emitBlock(); err != nil {
				return err
			}
		}
		block = append(append(block, lines.Bytes()...), '\n')
	}
	switch err := lines.Err(); {
	case errors.Is(err, bufio.ErrTooLong):
		return badSliceError(fmt.Errorf("row %d of %s has more than %d bytes as JSON: raise record-max", nextRow+1, info.File, c.recordMax))
	case err != nil:
		return badSliceError(err)
	case len(block) > 0:
		return emitBlock()
	}
	return nil
}

// newSliceReader returns the rows of a slice as JSON lines.
func newSliceReader(body []byte, info tableslice.Info, cfg text.Config) *parquet.Reader {
	return parquet.NewReader(parquet.Input{File: bytes.NewReader(body), Name: "the slice with " + info.String(), Size: int64(len(body)), Text: cfg})
}

// badSliceError stops the run, as the same rows would stop a tap of lines.
func badSliceError(err error) error {
	return exitcode.Wrap(exitcode.Data, &stream.ConfigError{Err: err})
}
