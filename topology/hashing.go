package topology

// HasPBKDF2 reports whether the series can verify password hashes that were made with PBKDF2.
func (s Series) HasPBKDF2() bool { return s.atLeast(4, 4) }
