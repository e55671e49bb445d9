// Package compare tests that Warren's commands neither lose nor alter messages.
//
// It runs the same applications twice: once undisturbed, and once with a command in the middle. It then lets
// every delay run out and every failure play out, and compares what the consumers received. The tests use
// only the command line and real clients. They check their results against the table in
// docs/message-safety.md, and write that table if they are given the flag -update.
//
// The tests need Debian's python3-pika. TestCelery needs the image of `images/build celery:5.5`.
package compare
