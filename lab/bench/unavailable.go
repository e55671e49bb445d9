package bench

// UnavailableError says that a side can't be measured here, although nothing has failed.
type UnavailableError struct {
	// Reason says why, and what to do about it.
	Reason string
}

func (e *UnavailableError) Error() string { return e.Reason }

// NoTLS says that something, such as "the tutorial's clients", can't be measured on a stack with TLS.
func NoTLS(what string) error {
	return &UnavailableError{what + " can't use TLS: measure a stack with warren:tls off"}
}
