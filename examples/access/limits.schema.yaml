type: object
required: [max_tokens]
properties:
  max_tokens: {type: integer, minimum: 1}
