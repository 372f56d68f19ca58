// Package view is what people look at: the status of the running cleave, as values, as text and
// over the control socket. internal/api/inspect fills it in. view/top, view/du, view/dump and view/live
// are commands of their own, internal/assessment/history keeps the last days, and internal/view/webpage is the page
// for a browser.
package view
