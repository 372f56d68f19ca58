// Package view is what people look at: the status of the running cleave, as values, as text and
// over the control socket. internal/inspect fills it in. view/top, view/du, view/dump and view/live
// are commands of their own, internal/history keeps the last days, and internal/report is the page
// for a browser.
package view
