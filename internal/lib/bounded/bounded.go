// Package bounded limits the size of HTTP answers, and of files that are copied into memory.
package bounded

import (
	"fmt"
	"io"
	"net/http"
)

// Transport fails answers that have more than Bytes after decompression.
type Transport struct {
	Next  http.RoundTripper
	Bytes int64
	// Endless, unless nil, picks the requests whose answers are streams, which their readers have to bound.
	Endless func(*http.Request) bool
}

// RoundTrip implements [http.RoundTripper].
func (t Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	if t.Endless != nil && t.Endless(r) {
		return t.Next.RoundTrip(r)
	}
	// Without this header net/http decompresses by itself, before the bytes are counted here.
	r = r.Clone(r.Context())
	r.Header.Del("Accept-Encoding")
	answer, err := t.Next.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	if encoding := answer.Header.Get("Content-Encoding"); encoding != "" && encoding != "identity" {
		_ = answer.Body.Close() //nolint:errcheck // it is refused
		return nil, fmt.Errorf("the answer has the encoding %.20q, which was not asked for", encoding)
	}
	answer.Body = &body{ReadCloser: answer.Body, most: t.Bytes}
	return answer, nil
}

type body struct {
	io.ReadCloser
	read, most int64
}

// Read implements [io.Reader].
func (b *body) Read(p []byte) (n int, err error) {
	if b.read <= b.most {
		n, err = b.ReadCloser.Read(p[:min(int64(len(p)), b.most+1-b.read)])
	}
	if b.read += int64(n); b.read > b.most {
		return 0, fmt.Errorf("the answer is larger than %d MiB", b.most>>20)
	}
	return n, err
}
