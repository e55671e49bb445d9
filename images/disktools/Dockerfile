# A disk that can be told to break its promises, for a node's volume to lie on.
ARG RELEASE
FROM warren/debian:${RELEASE}

COPY faultydisk /usr/local/bin/

CMD ["faultydisk", "probe"]
