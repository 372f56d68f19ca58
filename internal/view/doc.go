// Package view is what people look at: the status of the running cleave, as values, as text and
// over the control socket. agent fills it in. view/top, view/du, view/dump and view/live are
// commands of their own, view/history keeps the last days, and view/report is the page for a
// browser. It may import the other rooms; only agent, cmd, lab and the packages below it may import
// it.
package view
