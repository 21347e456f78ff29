# From the root of the repository: docker build -f examples/service/Dockerfile -t app .
FROM golang:1.26 AS build
WORKDIR /src
COPY . .
RUN CGO_ENABLED=0 go build -trimpath -o /service ./examples/service

FROM scratch
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /service /service
USER 65532:65532
# Run the program without a shell, so that it receives SIGTERM.
ENTRYPOINT ["/service"]
