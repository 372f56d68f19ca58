// Package page forwards to internal/page, for programs that import it by this path.
package page

import (
	"io"

	"github.com/cleave-cri/cleave/internal/page"
)

// Writer is [page.Writer].
type Writer = page.Writer

// Bytes calls [page.Bytes].
func Bytes(n uint64) string { return page.Bytes(n) }

// Count calls [page.Count].
func Count[N int | int64](n N, thing string) string { return page.Count(n, thing) }

// JSON calls [page.JSON].
func JSON(w io.Writer, value any) error { return page.JSON(w, value) }

// Name calls [page.Name].
func Name(name string) string { return page.Name(name) }

// NewWriter calls [page.NewWriter].
func NewWriter(w io.Writer) *Writer { return page.NewWriter(w) }

// Roughly calls [page.Roughly].
func Roughly(seconds float64) string { return page.Roughly(seconds) }

// Text calls [page.Text].
func Text(text string) string { return page.Text(text) }

// Unname calls [page.Unname].
func Unname(text string) string { return page.Unname(text) }

// WithoutRPC calls [page.WithoutRPC].
func WithoutRPC(text string) string { return page.WithoutRPC(text) }

// WithoutRules calls [page.WithoutRules].
func WithoutRules(text string) string { return page.WithoutRules(text) }

// YAML calls [page.YAML].
func YAML(w io.Writer, value any) error { return page.YAML(w, value) }
