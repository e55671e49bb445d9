package clients

import "context"

// semaphore is a counting semaphore. Its capacity is the number of permits.
type semaphore chan struct{}

// acquire takes a permit. It blocks until a permit is available, ctx is done, or closing is closed.
func (s semaphore) acquire(ctx context.Context, closing <-chan struct{}) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	// Try without blocking first, so that an available permit is taken even if closing is already closed.
	select {
	case s <- struct{}{}:
		return nil
	default:
	}
	select {
	case s <- struct{}{}:
		return nil
	case <-closing:
		return ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
}

// release returns a permit.
func (s semaphore) release() { <-s }

// drain acquires all permits and never releases them. It blocks until it has them all or ctx is done.
func (s semaphore) drain(ctx context.Context) error {
	for range cap(s) {
		if err := s.acquire(ctx, nil); err != nil {
			return err
		}
	}
	return nil
}
