package captured

import (
	"testing"

	"weir/stream"
	"weir/stream/internal/seqpath"
	"weir/stream/wire"
)

func FuzzDecodeOutputs(f *testing.F) {
	f.Add(Encode(nil))
	f.Add(Encode([]wire.Record{Clone(&stream.Out{Port: "p", Body: []byte("b"), Header: map[string]string{"h": "v"}}, seqpath.Path(nil).AppendAnnotation([]byte("n")))}))
	f.Fuzz(func(t *testing.T, data []byte) {
		outputs, ok := Decode(data)
		for i := 0; ok && i < len(outputs); i++ {
			Unpack(&outputs[i])
		}
	})
}
