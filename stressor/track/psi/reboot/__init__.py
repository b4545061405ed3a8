"""Rolling reboots that change the PSI kernel setting."""
