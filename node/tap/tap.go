package tap
