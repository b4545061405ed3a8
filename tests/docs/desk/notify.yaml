webhooks:
  - {name: tickets, format: json, url: {file: tickets-url}}
