package pqslice

import (
	"testing"

	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqfile"
	"weir/internal/connector/taptest"
)

func TestNullListLosesItsFixedSize(t *testing.T) {
	tensors := func(line string) []byte {
		return withSchema(declaredFile(t, "n bigint; v struct(a real[])", line), func(s *tableSchema) {
			s.hasArrow = true
			s.root.children[1].children[0].arrow = arrowType{arrowStorage: arrowStorage{id: arrowFixedList, parameters: [3]int32{2}},
				metadata: []pqfile.KeyValue{{Key: extensionMetadataKey, Value: `{"shape":[2,1]}`}, {Key: extensionNameKey, Value: coltype.TensorExtension}}}
		})
	}
	for name, c := range map[string]struct {
		slice     []byte
		keepsSize bool
	}{
		"null element":   {tensors(`{"v":{"a":[1,null]}}`), true},
		"null list":      {tensors(`{"v":{"a":null}}`), false},
		"null struct":    {tensors(`{"v":null}`), false},
		"missing column": {declaredFile(t, "n bigint", `{"n":1}`), false},
	} {
		file := taptest.Must(joinSeparately(NewSliceEncoding(SinkOptions{}), tensors(`{"v":{"a":[1,2]}}`), c.slice))
		list := schemaOf(file).root.child("v", 1).children[0].arrow
		isStoredAsTensor := list.storedMetadata()[0].Key != tensorKey
		if (list.id == arrowFixedList) != c.keepsSize || isStoredAsTensor != c.keepsSize || !list.isTensor() {
			t.Errorf("%s: got %+v, want a fixed size: %v", name, list, c.keepsSize)
		}
	}
}
