-- The job runs again whenever this file changes, so every statement must be safe to repeat.
CREATE TABLE IF NOT EXISTS notes (id integer PRIMARY KEY, text text NOT NULL);
INSERT INTO notes VALUES (1, 'The first note') ON CONFLICT DO NOTHING;
