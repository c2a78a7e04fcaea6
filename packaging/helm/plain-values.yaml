# The values with which ../kubernetes is rendered.
settingsFromSecret: true
