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

// seekWithLegacyJSONFallback is inputFile.seekAndVerify with a fallback: if pos does not match the converted text, it
// reopens the file without the conversion and tries again. It returns the file to read. After an error, no file is left
// open. v is nil for a local file.
func seekWithLegacyJSONFallback(cfg text.Config, v *objectView, path string, in *inputFile, pos filePosition) (*inputFile, error) {
	err := in.seekAndVerify(pos, 0)
	if err == nil {
		return in, nil
	}
	in.Close()
	if !splitsJSONImplicitly(cfg, in.decoder) {
		return nil, err
	}
	plain, openErr := openText(withoutJSONSplitting(cfg), v, path)
	if openErr != nil {
		return nil, openErr
	}
	if plain.seekAndVerify(pos, 0) != nil {
		plain.Close()
		return nil, err
	}
	plain.jsonUnsplit = true
	return plain, nil
}

// scanRecordedPrefix scans as much of a file as e records as read. If the converted text does not match e and the
// unconverted text does, it returns the scan of the latter.
func scanRecordedPrefix(ctx context.Context, cfg text.Config, v *objectView, path string, e historyEntry) (prefixScan, error) {
	prefix, err := scanPrefix(ctx, cfg, v, path, 0, e.size)
	if !prefix.splitsJSON || prefix.matches(e) {
		return prefix, err
	}
	if plain, plainErr := scanPrefix(ctx, withoutJSONSplitting(cfg), v, path, 0, e.size); plain.matches(e) {
		return plain, plainErr
	}
	return prefix, err
}
