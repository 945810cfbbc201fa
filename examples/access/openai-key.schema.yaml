type: string
pattern: ^sk-
