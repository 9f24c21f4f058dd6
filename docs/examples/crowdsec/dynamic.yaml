http:
  middlewares:
    crowdsec:
      forwardAuth:
        address: http://127.0.0.1:8099/
        # Without this, the bouncer would get only the tunnel's address.
        trustForwardHeader: true
        # The bouncer needs no cookie or password.
        authRequestHeaders: [X-Forwarded-For]
