// Package page forwards to internal/lib/termtext, for programs that import it by this path.
package page

import (
	"io"

	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// Writer is [termtext.Writer].
type Writer = termtext.Writer

// Bytes calls [termtext.Bytes].
func Bytes(n uint64) string { return termtext.Bytes(n) }

// Count calls [termtext.Count].
func Count[N int | int64](n N, thing string) string { return termtext.Count(n, thing) }

// JSON calls [termtext.JSON].
func JSON(w io.Writer, value any) error { return termtext.JSON(w, value) }

// Name calls [termtext.Name].
func Name(name string) string { return termtext.Name(name) }

// NewWriter calls [termtext.NewWriter].
func NewWriter(w io.Writer) *Writer { return termtext.NewWriter(w) }

// Roughly calls [termtext.Roughly].
func Roughly(seconds float64) string { return termtext.Roughly(seconds) }

// Text calls [termtext.Text].
func Text(text string) string { return termtext.Text(text) }

// Unname calls [termtext.Unname].
func Unname(text string) string { return termtext.Unname(text) }

// WithoutRPC calls [termtext.WithoutRPC].
func WithoutRPC(text string) string { return termtext.WithoutRPC(text) }

// WithoutRules calls [termtext.WithoutRules].
func WithoutRules(text string) string { return termtext.WithoutRules(text) }

// YAML calls [termtext.YAML].
func YAML(w io.Writer, value any) error { return termtext.YAML(w, value) }
