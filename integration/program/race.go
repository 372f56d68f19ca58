//go:build race

package program

// Race says that this test has the race detector, and so should the program that it tests.
const Race = true
