package read

// Compatibility with positions from before 0.4.0. Those releases read a file with several JSON documents on one line by
// its lines, whereas weir converts such a file to one document per line. Their stored offsets therefore count the
// file's own bytes and not the converted text. Only the checksums reveal which of the two an offset counts, so the
// functions here try both. A file that was started without the conversion is also finished without it.

import (
	"context"

	"weir/internal/connector/text"
)

// withoutJSONSplitting returns settings under which the JSON documents of a file are left as they are.
func withoutJSONSplitting(cfg text.Config) text.Config {
	cfg.JSON = false
	return cfg
}

// splitsJSONImplicitly reports whether decoder, which may be nil, converts JSON documents to lines although the
// pipeline file has no json key for the tap.
func splitsJSONImplicitly(cfg text.Config, decoder *text.FileDecoder) bool {
	return cfg.JSON && cfg.JSONPath == "" && decoder != nil && decoder.Converter() != nil
}

// seekWithLegacyJSONFallback advances the open file in to the stored position pos, and verifies the position's checksum.
// If that does not match the converted text, it reopens the file without the conversion and tries again. It returns the
// file to read. After an error, no file is left open. objects gives access to an object store, and is nil for a local
// file.
func seekWithLegacyJSONFallback(cfg text.Config, objects *objectView, path string, in *inputFile, pos filePosition) (*inputFile, error) {
	err := in.seekAndVerify(pos, 0)
	if err == nil {
		return in, nil
	}
	in.Close()
	if !splitsJSONImplicitly(cfg, in.decoder) {
		return nil, err
	}
	unconverted, openErr := openText(withoutJSONSplitting(cfg), objects, path)
	if openErr != nil {
		return nil, openErr
	}
	if unconverted.seekAndVerify(pos, 0) != nil {
		unconverted.Close()
		return nil, err
	}
	unconverted.jsonUnsplit = true
	return unconverted, nil
}

// scanRecordedPrefix rereads the part of a file that was read before, so that the caller can tell whether it has changed.
// e is the file's entry in the read history, which gives the size of that part. If the converted text does not match e
// and the unconverted text does, the result is the scan of the unconverted text.
func scanRecordedPrefix(ctx context.Context, cfg text.Config, objects *objectView, path string, e historyEntry) (prefixScan, error) {
	prefix, err := scanPrefix(ctx, cfg, objects, path, 0, e.size)
	if !prefix.splitsJSON || prefix.matches(e) {
		return prefix, err
	}
	if unconverted, unconvertedErr := scanPrefix(ctx, withoutJSONSplitting(cfg), objects, path, 0, e.size); unconverted.matches(e) {
		return unconverted, unconvertedErr
	}
	return prefix, err
}
