# Provides a simulated disk that can be made to misbehave. A node's volume is placed on it to inject storage
# faults.
ARG RELEASE
FROM warren/debian:${RELEASE}

COPY faultydisk /usr/local/bin/

CMD ["faultydisk", "probe"]
