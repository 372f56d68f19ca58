package snapshot

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"io"

	"github.com/klauspost/compress/zstd"
)

// zstdWindowBytes bounds the memory that a layer can demand. It is the window of zstd's highest level.
const zstdWindowBytes = 128 << 20

// decompress returns the archive in a layer's blob. Like containerd, it tells the compression by the first bytes.
func decompress(blob io.Reader) (io.ReadCloser, error) {
	in := bufio.NewReader(blob)
	start, _ := in.Peek(zstd.HeaderMaxSize) //nolint:errcheck // the blob may be shorter, and reading it reports other errors
	switch {
	case bytes.HasPrefix(start, []byte{0x1f, 0x8b}):
		return gzip.NewReader(in)
	case new(zstd.Header).Decode(start) == nil: // also a skippable frame (RFC 8878, 3.1.2)
		decoder, err := zstd.NewReader(in, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(zstdWindowBytes))
		if err != nil {
			return nil, err
		}
		return decoder.IOReadCloser(), nil
	}
	return io.NopCloser(in), nil
}
