-- compatible from: 9

-- Whether a registered version's sample, or one of its tasks, has given a valid proof. The leader then attributes an
-- invalid proof to the input. An existing version gets the mark with its next proof.
ALTER TABLE circuit_versions ADD has_proved boolean NOT NULL DEFAULT false;
